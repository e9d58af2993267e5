// The parts of the page, each as a function of what the server sent.

import { element } from "./dom.js";
import { colour, short, sign, timeline } from "./timeline.js";

/** @import { Command, State, Stream, Term, View } from "./types" */

/** @type {Record<State, [sign: string, name: string, meaning: string]>} */
const STATES = {
    "no-leader": ["✕", "No leader", "Nobody holds the lock"],
    paused: ["‖", "Paused", "Nobody can lead until the pause ends"],
    flapping: ["▲", "Flapping", "More than 5 leaders in 10 minutes"],
    moved: ["→", "Moved", "A new leader in the last 10 minutes"],
    steady: ["✓", "Steady", "No known change in the last 10 minutes"],
};
const NONE = "–";
/** Ten years. A pause without a limit has a longer TTL. */
const NEVER = 10 * 365 * 86400 * 1000;

/** @param {number} count */
export function number(count) {
    // toLocaleString would delay the first paint, because it loads the data of a locale.
    return String(count).replace(/\B(?=(\d{3})+$)/g, ",");
}

/**
 * A message of the command line as a sentence.
 * @param {string} text
 */
export function sentence(text) {
    return text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");
}

/** @param {State} state */
function badge(state) {
    const [symbol, name, title] = STATES[state];
    return element("span", { class: `badge ${state}`, title }, element("span", { "aria-hidden": "true" }, symbol), name);
}

/** @param {View} view */
export function counts(view) {
    return /** @type {State[]} */ (Object.keys(STATES)).map((state) => {
        const count = view.counts[state] ?? 0;
        return element("li", { class: count ? state : "zero" }, element("strong", {}, number(count)), badge(state));
    });
}

/** @param {View} view */
export function loads(view) {
    const most = view.loads[0]?.streams || 1;
    const bars = view.loads.map(({ name, namespace, streams }) => {
        const label = view.namespaces.length > 1 ? `${namespace}/${name}` : name;
        const bar = element("span", { style: `width: ${(100 * streams) / most}%; ${colour(name)}` });
        return element(
            "li",
            {},
            element("span", { class: "name", title: label }, label),
            element("span", { class: "load" }, bar),
            element("span", { class: "number" }, number(streams)),
        );
    });
    const more = view.replicas - bars.length;
    const rest = more > 0 ? `And ${number(more)} more replicas` : bars.length === 0 && "No replica leads.";
    return [...bars, rest && element("li", { class: "quiet" }, rest)];
}

/**
 * @param {Stream} stream
 * @param {View} view
 * @param {number} span
 */
export function row(stream, view, span) {
    const { id, name, namespace, since, expiresAt, standbys } = stream;
    const term = stream.state === "no-leader" ? null : stream.terms[0];
    const left = expiresAt === null || expiresAt - view.now > NEVER ? null : expiresAt - view.now;
    const prefix = view.namespaces.length > 1 && element("span", { class: "quiet" }, `${namespace}/`);
    const button = element("button", { type: "button", "data-open": id, title: name, "aria-haspopup": "dialog" }, prefix, name);
    const standbysTitle = standbys?.join(", ") ?? "Unknown, because the replicas do not use --spread";
    return element(
        "tr",
        {},
        element("th", { scope: "row", class: "name" }, button),
        element("td", {}, badge(stream.state)),
        leader(term, stream.terms[0]),
        element("td", { class: "number" }, since === null ? NONE : short(view.now - since)),
        element("td", { class: "number" }, left === null ? NONE : short(left)),
        element("td", { class: "number" }, term?.token ?? NONE),
        element("td", { class: "number", title: standbysTitle }, standbys ? number(standbys.length) : NONE),
        element("td", {}, timeline(stream, view.now, span)),
    );
}

/**
 * @param {Term | null} term
 * @param {Term | undefined} last
 */
function leader(term, last) {
    if (term?.replica) {
        const random = element("span", { class: "quiet" }, term.holder.slice(term.replica.length));
        return element("td", { class: "name", title: term.holder }, term.replica, random);
    }
    const text = term ? (term.pause ?? term.holder) : last ? `${last.ended}: ${last.replica ?? last.holder}` : NONE;
    return element("td", { class: "name quiet", title: text }, text);
}

/**
 * @param {NonNullable<View["open"]>} open
 * @param {number} now
 * @param {number} span
 */
export function details({ stream, commands }, now, span) {
    const terms = stream.terms.map(({ holder, from, to, ended, token }) => {
        const end = ended === null ? now : to;
        return element(
            "tr",
            {},
            element("td", { class: "holder" }, holder),
            element("td", {}, from === null ? NONE : new Date(from).toISOString().replace(/\.\d+/, "")),
            element("td", { class: "number" }, from === null || end === null ? NONE : short(end - from)),
            element("td", {}, ended === null ? NONE : `${sign(ended)} ${ended}`),
            element("td", { class: "number" }, token ?? NONE),
        );
    });
    const columns = ["Leader", "From", "Led for", "Ended", "Token"].map((name) =>
        element("th", { class: name === "Led for" || name === "Token" ? "number" : "" }, name),
    );
    const table = element("table", {}, element("thead", {}, element("tr", {}, ...columns)), element("tbody", { id: "terms" }, ...terms));
    const standbys = stream.standbys && (stream.standbys.join(", ") || "None.");
    return [
        element("h2", { id: "name" }, stream.name),
        element("p", { class: "quiet" }, badge(stream.state), stream.namespace && ` in namespace ${stream.namespace}`),
        element("h3", {}, "Leaders"),
        timeline(stream, now, span),
        element("div", { class: "scroll" }, table),
        element("h3", {}, "Standbys"),
        element("p", { id: "standbys" }, standbys ?? "Unknown. Only replicas with --spread say that they stand by."),
        element("h3", {}, "Commands"),
        ...commands.map(command),
        commands.length === 0 && element("p", {}, "None, because another tool has named this Lease."),
    ];
}

/** @param {Command} command */
function command({ purpose, line }) {
    const copy = element("button", { type: "button", "data-copy": line, title: `Copy: ${purpose}` }, line === copied.line ? "Copied" : "Copy");
    return element("div", { class: "command" }, element("span", { class: "quiet" }, purpose), element("code", {}, line), copy);
}

/** The command that the user has just copied. */
export const copied = { line: "" };

/** @param {View} view */
export function empty(view) {
    return [
        element("h2", {}, "No streams yet"),
        element("p", {}, "A stream appears here when a program first asks for its lock."),
        command({ purpose: "To lead your first stream, run this in another terminal:", line: view.firstStream }),
        element("p", { class: "quiet" }, "If your programs already run, check that they use the same store and namespace as this page."),
        view.whyEmpty !== null && element("strong", {}, sentence(view.whyEmpty)),
    ];
}
