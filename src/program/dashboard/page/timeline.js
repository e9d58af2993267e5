// The time line of a stream: a bar for each leader, and a sign for how it ended.

import { element } from "./dom.js";

/** @import { Stream, Term } from "./types" */

/** The other endings mean that somebody changed the lock by hand. */
const SIGNS = new Map([["Released", "○"], ["Expired", "✕"], ["Crashed", "✕"], ["Unknown", "?"]]);
export const LEGEND = "○ released  ✕ expired or crashed  ! changed by others  ? unknown";

/** The hues of the replicas. Red is left to problems. */
const HUES = [210, 160, 275, 45, 320, 95, 185, 240];
/** @type {Map<string, number>} */
const hues = new Map();

/**
 * A style that gives a replica the same colour everywhere. The colour only helps the eye: each bar also has a name.
 * @param {string} replica
 */
export function colour(replica) {
    if (!hues.has(replica)) {
        hues.set(replica, HUES[hues.size % HUES.length]);
    }
    return `--hue: ${hues.get(replica)}`;
}

/**
 * A duration in one unit, as in `leasewarden status`.
 * @param {number} milliseconds
 */
export function short(milliseconds) {
    const seconds = Math.max(0, Math.floor(milliseconds / 1000));
    if (seconds < 120) return `${seconds}s`;
    if (seconds < 7200) return `${Math.floor(seconds / 60)}m`;
    if (seconds < 172800) return `${Math.floor(seconds / 3600)}h`;
    return `${Math.floor(seconds / 86400)}d`;
}

/** @param {string} ended such as `Crashed(OOMKilled)` */
export function sign(ended) {
    return SIGNS.get(ended.split("(")[0]) ?? "!";
}

/**
 * @param {Stream} stream
 * @param {number} now
 * @param {number} span how far it reaches back
 */
export function timeline(stream, now, span) {
    /** @param {number} time */
    const percent = (time) => Math.min(100, Math.max(0, 100 - (100 * (now - time)) / span));
    const [bars, signs] = /** @type {HTMLElement[][]} */ ([[], []]);
    // A term whose end nobody saw is drawn until the next one begins.
    let next = now;
    for (const term of stream.terms) {
        const to = Math.min(term.to ?? next, next);
        next = term.from ?? stream.terms[stream.terms.indexOf(term) + 1]?.to ?? now - span;
        const [left, right] = [percent(next), percent(to)];
        if (right === 0) break;
        const title = describe(term);
        const style = `right: ${100 - right}%; width: ${right - left}%; ${term.replica === null ? "" : colour(term.replica)}`;
        const name = element("span", {}, element("bdi", {}, term.replica ?? "paused"));
        bars.push(element("span", { class: term.replica === null ? "bar pause" : "bar", style, title }, name));
        if (term.ended !== null) {
            const text = sign(term.ended);
            signs.push(element("span", { class: "sign", "data-sign": text, style: `left: ${right}%`, title }, text));
        }
    }
    const label = stream.terms.map(describe).join("; ") || "No known leader";
    return element("div", { class: "timeline", role: "img", "aria-label": label }, ...bars, ...signs.reverse());
}

/** @param {Term} term */
function describe(term) {
    return `${term.holder}, ${term.ended ?? "now"}`;
}
