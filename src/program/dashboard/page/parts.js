// The overview and the list, each part as a function of what the server sent.

import { element } from "./dom.js";
import { colour, timeline } from "./timeline.js";
import { ENDINGS, LABELS, NONE, STATES, ending, number, short } from "./words.js";

/** @import { State, Stream, Tag, Term, View } from "./types" */

/** Ten years. A pause without a limit has a longer TTL. */
const NEVER = 10 * 365 * 86400 * 1000;

/**
 * @param {State | Tag} kind
 * @param {string} [text] instead of its name
 */
export function badge(kind, text) {
    const [symbol, name, title] = LABELS[kind];
    return element("span", { class: `badge ${kind}`, title }, element("span", { "aria-hidden": "true" }, symbol), text ?? name);
}

/**
 * A button for each state, or for each tag that some stream has.
 * @param {Partial<typeof LABELS>} labels
 * @param {View} view
 * @param {string} filter
 */
export function counts(labels, view, filter) {
    return /** @type {(State | Tag)[]} */ (Object.keys(labels)).map((kind) => {
        const count = view.filters[kind] ?? 0;
        const attributes = { type: "button", class: count ? kind : "zero", "data-filter": kind, "aria-pressed": String(kind === filter) };
        const button = element("button", attributes, element("strong", {}, number(count)), badge(kind));
        // Hidden and not left out, so that the focus stays on its button when another one appears.
        return element("li", labels !== STATES && count === 0 && kind !== filter ? { hidden: "" } : {}, button);
    });
}

/** @param {View} view */
export function loads(view) {
    const most = view.loads[0]?.streams || 1;
    const bars = view.loads.map(({ name, namespace, streams }) => {
        const bar = element("span", { style: `width: ${(100 * streams) / most}%; ${colour(name)}` });
        return element(
            "li",
            {},
            element("span", { class: "name" }, prefix(namespace, view), name),
            element("span", { class: "load" }, bar),
            element("span", { class: "number" }, number(streams)),
        );
    });
    const more = view.replicas - bars.length;
    const rest = more > 0 ? `And ${number(more)} more replicas` : bars.length === 0 && "No replica leads.";
    return [...bars, rest && element("li", { class: "quiet" }, rest)];
}

/**
 * @param {string | null} namespace
 * @param {View} view
 */
function prefix(namespace, view) {
    return view.namespaces.length > 1 && element("span", { class: "quiet" }, `${namespace}/`, element("wbr", {}));
}

/**
 * How long the lock lasts without a renewal.
 * @param {Stream} stream
 * @param {View} view
 */
export function expiresIn({ expiresAt }, view) {
    if (expiresAt === null) return NONE;
    return expiresAt - view.now > NEVER ? "never" : short(expiresAt - view.now);
}

/**
 * @param {Stream} stream
 * @param {View} view
 * @param {number} span
 */
export function row(stream, view, span) {
    const { id, name, namespace, since, standbys, work } = stream;
    const held = stream.terms[0]?.ended === null ? stream.terms[0] : null;
    const button = element("button", { type: "button", "data-open": id, "aria-haspopup": "dialog" }, prefix(namespace, view), name);
    const standbysTitle = standbys?.join(", ") ?? "Unknown, because the replicas do not use --spread";
    const isCalm = work.state === "Leading" || work.state === "Idle";
    const hasRecentFailure = work.state === "Leading" && Boolean(work.failures);
    const showsWhy = !isCalm || hasRecentFailure || work.tags.includes("Skipping");
    return element(
        "tr",
        { class: isCalm ? "" : `marked ${work.state}` },
        element("th", { scope: "row", class: "stream name" }, button),
        element("td", { class: "state", title: work.why }, badge(work.state)),
        leader(stream),
        element("td", { class: "since number" }, since === null ? NONE : short(view.now - since)),
        element("td", { class: "extra number" }, expiresIn(stream, view)),
        element("td", { class: "extra number" }, held?.token ?? NONE),
        element("td", { class: "extra number", title: standbysTitle }, standbys ? number(standbys.length) : NONE),
        element("td", { class: "history" }, timeline(stream, view, span)),
        element("td", { class: "cause" }, showsWhy && element("p", {}, ...why(work)), ...tags(stream)),
    );
}

/**
 * The text that explains a state, with our commands as code.
 * @param {Stream["work"]} work
 */
export function why(work) {
    return work.why.split(/`(leasewarden [^`]+)`/).map((part, index) => (index % 2 ? element("code", {}, part) : part));
}

/** @param {Stream} stream */
function leader({ terms: [term] }) {
    if (term?.replica && term.ending === null) {
        const random = element("span", { class: "random quiet" }, term.holder.slice(term.replica.length));
        return element("td", { class: "leader name", title: term.holder }, term.replica, random);
    }
    if (!term?.replica) return element("td", { class: "leader quiet" }, NONE);
    return element("td", { class: "leader name quiet", title: term.holder }, `${ending(term)}: `, pod(term.replica));
}

/**
 * A line for each tag, with its cause.
 * @param {Stream} stream
 */
export function tags({ work, terms: [, before] }) {
    return work.tags.map((tag) => {
        if (tag === "Skipping") return element("p", {}, badge(tag));
        if (tag === "Behind") return element("p", {}, badge(tag, `${short((work.lagSeconds ?? 0) * 1000)} behind`));
        return element("p", { class: tag === "PlannedMove" ? "quiet" : "" }, badge(tag), " ", ...explain(tag, before));
    });
}

/**
 * @param {Tag} tag
 * @param {Term | undefined} before the term before the present one
 */
function explain(tag, before) {
    if (tag === "UnknownMove" && before?.ending !== "Freed") return ["How the leadership before this one ended is not known"];
    if (tag === "Flapping" || !before?.ending) return [LABELS[tag][2]];
    if (before.replica === null) return ["The pause has ended"];
    const detail = before.ending === "Expired" ? null : ending(before) === before.ending ? before.failure : before.ended;
    return ["from ", pod(before.replica), detail === null ? `, which ${ENDINGS[before.ending][2]}` : ` (${detail})`];
}

/**
 * A name that moves to the next line as a whole.
 * @param {string} replica
 */
function pod(replica) {
    return element("span", { class: "pod" }, replica);
}
