// All that is known about one stream, and the page without any.

import { element } from "./dom.js";
import { badge, expiresIn, tags, why } from "./parts.js";
import { axis, fit, sign, timeline } from "./timeline.js";
import { NONE, ending, number, sentence, short } from "./words.js";

/** @import { Command, Stream, Term, View } from "./types" */

/** The command that the user has just copied. */
export const copied = { line: "" };

/**
 * @param {NonNullable<View["open"]>} open
 * @param {View} view
 */
export function details({ stream, commands }, view) {
    const span = fit([stream], view);
    const columns = ["Leader", "From", "Led for", "Token", "Ended"].map((name) =>
        element("th", { class: name === "Led for" || name === "Token" ? "number" : "" }, name),
    );
    const terms = element("tbody", { id: "terms" }, ...stream.terms.map((each) => term(each, view.now)));
    const standbys = stream.standbys && (stream.standbys.join(", ") || "None.");
    return [
        element("h2", { id: "name" }, stream.name),
        element("p", { class: "quiet" }, badge(stream.work.state), stream.namespace && ` in namespace ${stream.namespace}`),
        element("div", { class: "cause" }, element("p", { id: "why" }, ...why(stream.work)), ...tags(stream)),
        facts(stream, view),
        element("h3", {}, "Leaders"),
        timeline(stream, view, span),
        element("div", { class: "axis quiet" }, ...axis(span)),
        stream.terms.length > 0 && element("table", { class: "terms" }, element("thead", {}, element("tr", {}, ...columns)), terms),
        element("h3", {}, "Standbys"),
        element("p", { id: "standbys" }, standbys ?? "Unknown. Only replicas with --spread say that they stand by."),
        element("h3", {}, "Commands"),
        ...commands.map(command),
        commands.length === 0 && element("p", {}, "None, because another tool has named this Lease."),
    ];
}

/**
 * @param {Stream} stream
 * @param {View} view
 */
function facts(stream, view) {
    const { failures, finishedRuns, lagSeconds, watchdogSeconds } = stream.work;
    /** @param {number | null} seconds */
    const time = (seconds) => (seconds === null ? NONE : seconds % 1 ? `${seconds}s` : short(seconds * 1000));
    const known = Object.entries({
        "Failures in a row": failures ? number(failures) : NONE,
        "Finished runs": finishedRuns ? number(finishedRuns) : NONE,
        Lag: time(lagSeconds),
        Watchdog: time(watchdogSeconds),
        "Lock expires in": expiresIn(stream, view),
    }).filter(([, value]) => value !== NONE);
    return element("dl", { id: "facts" }, ...known.map(([name, value]) => element("div", {}, element("dt", {}, name), element("dd", {}, value))));
}

/**
 * @param {Term} shown
 * @param {number} now
 */
function term(shown, now) {
    const { holder, from, to, ended, token, failure } = shown;
    const end = ended === null ? now : to;
    // The work and the lock end apart from each other, as in "Finished, released" or "Stalled, expired".
    const lock = ended === ending(shown) || ended === "Unknown" ? "" : `, ${ended?.toLowerCase() ?? "still holds the lock"}`;
    const work = shown.ending === "Released" && lock !== "" ? "Stopped" : ending(shown);
    const how = shown.ending === null ? [NONE] : [sign(shown.ending), ` ${work}${lock}`, failure !== null && ` (${failure})`];
    return element(
        "tr",
        {},
        element("td", { class: "holder" }, holder),
        element("td", {}, from === null ? NONE : new Date(from).toISOString().replace(/\.\d+/, "")),
        element("td", { class: "number", "data-label": "for" }, from === null || end === null ? NONE : short(end - from)),
        element("td", { class: "number", "data-label": "token" }, token ?? NONE),
        element("td", { class: shown.ending === null ? "ended open" : "ended" }, ...how),
    );
}

/** @param {Command} command */
function command({ purpose, line }) {
    const copy = element("button", { type: "button", "data-copy": line, title: `Copy: ${purpose}` }, line === copied.line ? "Copied" : "Copy");
    return element("div", { class: "command" }, element("span", { class: "quiet" }, purpose), element("code", {}, line), copy);
}

/**
 * A link may be older than the dashboard, or be meant for another one.
 * @param {string} id
 */
export function missing(id) {
    return [
        element("h2", { id: "name" }, id),
        element("p", {}, "This dashboard does not know this stream. Its lock may be deleted, or be in another store or namespace."),
    ];
}

/** @param {View} view */
export function empty(view) {
    return [
        element("h2", {}, "No streams yet"),
        element("p", {}, "A stream appears here when a program first asks for its lock."),
        command({ purpose: "To lead your first stream, run this in another terminal:", line: view.firstStream }),
        element("p", { class: "quiet" }, "If your programs already run, check that they use the same store and namespace as this page."),
        view.firstStream.includes(" --namespace=") &&
            element("p", { class: "quiet" }, "To see the elections of other tools, start the dashboard with --all-leases."),
        view.whyEmpty !== null && element("strong", {}, sentence(view.whyEmpty)),
    ];
}
