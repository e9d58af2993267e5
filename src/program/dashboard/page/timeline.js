// The timeline of a stream: a bar for each leader, a sign for how it ended, and an outline for its minimum hold.

import { element } from "./dom.js";
import { ENDINGS, ending, short } from "./words.js";

/** @import { Ending, Stream, Term, View } from "./types" */

const SHORTEST = 10000;
const RECENT = 600000;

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
 * The first moment about which something is known.
 * @param {Stream} stream
 * @param {View} view
 */
function knownSince(stream, view) {
    const oldest = stream.terms.at(-1);
    return oldest?.from ?? Math.min(oldest?.to ?? Infinity, view.firstRead);
}

/**
 * How far a timeline must reach back to show all that is known about these streams.
 * @param {Stream[]} streams
 * @param {View} view
 */
export function fit(streams, view) {
    return Math.max(SHORTEST, ...streams.map((stream) => view.now - knownSince(stream, view)));
}

/**
 * The same for the list, whose rows share one scale. There, one leader of a month would hide what has just happened to the others.
 * @param {View} view
 */
export function fitList(view) {
    const isRecent = view.streams.some(({ terms }) => terms.some(({ to }) => to !== null && view.now - to < RECENT));
    return Math.min(fit(view.streams, view), isRecent ? RECENT : Infinity);
}

/** @param {number} span */
export function axis(span) {
    return [element("span", {}, `${short(span)} ago`), element("span", {}, "now")];
}

/**
 * @param {Ending} how
 * @param {Record<string, string>} attributes
 */
export function sign(how, attributes = {}) {
    const [text, tone] = ENDINGS[how];
    return element("span", { class: `sign ${tone}`, "aria-hidden": "true", ...attributes }, text);
}

export function legend() {
    /** @type {[Ending, string][]} */
    const entries = [
        ["Finished", "finished"],
        ["Released", "released or freed"],
        ["Failed", "failed, crashed or expired"],
        ["Stalled", "stalled"],
        ["Changed", "changed by others"],
        ["Unknown", "unknown"],
    ];
    const hold = element("li", {}, element("span", { class: "hold", "aria-hidden": "true" }), "minimum hold");
    return [...entries.map(([how, text]) => element("li", {}, sign(how), text)), hold];
}

/**
 * @param {Stream} stream
 * @param {View} view
 * @param {number} span how far it reaches back
 */
export function timeline(stream, view, span) {
    /** @param {number} time */
    const percent = (time) => Math.min(100, Math.max(0, 100 - (100 * (view.now - time)) / span));
    const [bars, signs] = /** @type {HTMLElement[][]} */ ([[], []]);
    const known = knownSince(stream, view);
    // A term whose end nobody saw is drawn until the next one begins.
    let next = view.now;
    for (const [index, term] of stream.terms.entries()) {
        const to = Math.min(term.to ?? next, next);
        next = term.from ?? stream.terms[index + 1]?.to ?? known;
        if (view.now - to > span) break;
        const title = describe(term);
        /** @type {(kind: string, name: string, left: number, right: number) => HTMLElement} */
        const bar = (kind, name, left, right) => {
            const style = `right: ${100 - right}%; width: ${right - left}%; ${term.replica === null ? "" : colour(term.replica)}`;
            return element("span", { class: kind, style, title }, element("span", {}, element("bdi", {}, name)));
        };
        const worked = Math.min(to, Math.max(next, term.holdFrom ?? to));
        if (term.holdFrom !== null) bars.push(bar("bar hold", "hold", percent(worked), percent(to)));
        if (view.now - worked > span) break;
        bars.push(bar(term.replica === null ? "bar pause" : "bar", term.replica ?? "paused", percent(next), percent(worked)));
        if (term.ending !== null) signs.push(sign(term.ending, { style: `left: ${percent(worked)}%`, title }));
    }
    // Without the track, a time about which nothing is known would look like one without a leader.
    const track = element("span", { class: "track", style: `left: ${percent(known)}%` });
    const label = stream.terms.map(describe).join("; ") || "No known leader";
    return element("div", { class: "timeline", role: "img", "aria-label": label }, track, ...bars, ...signs.reverse());
}

/** @param {Term} term */
function describe(term) {
    const hold = term.holdFrom === null ? "" : ", then a minimum hold";
    return `${term.holder}, ${ending(term) ?? "now"}${term.failure === null ? "" : ` (${term.failure})`}${hold}`;
}
