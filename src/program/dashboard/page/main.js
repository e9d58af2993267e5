// Asks the server once a second for what to show, says if that is stale, and handles the user's input.
//
// All times are as of the store's last answer. The page has no clock of its own, so nothing seems to go on while its data is stale.

import { SPANS, parameters, read, write } from "./address.js";
import { copied, details, empty, missing } from "./details.js";
import { element, show } from "./dom.js";
import { counts, loads, row } from "./parts.js";
import { axis, fitList, legend } from "./timeline.js";
import { LABELS, STATES, TAGS, number, sentence, short } from "./words.js";

/** @import { State, Tag, View } from "./types" */

const INTERVAL = 1000;
/** Older data is stale, even if nothing has failed yet. */
const STALE = 5000;
const REQUEST_LIMIT = 20000;

/** @param {string} id */
const part = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const search = /** @type {HTMLInputElement} */ (part("search"));
const namespace = /** @type {HTMLSelectElement} */ (part("namespace"));
const span = /** @type {HTMLSelectElement} */ (part("span"));
const dialog = /** @type {HTMLDialogElement} */ (part("dialog"));

let query = read().choices;
/** @type {View | null} */
let view = null;
/** The choices that `view` answers. They lag behind `query` while the server does not answer. */
let asked = { ...query };
let receivedAt = 0;
let isCutOff = false;
let request = new AbortController();
let timer = 0;

/**
 * @param {Partial<typeof query>} choices
 * @param {boolean} isStep whether the back button undoes it
 */
function choose(choices, isStep = true) {
    Object.assign(query, choices);
    write(query, isStep);
    show(part("mistakes"));
    refresh();
}

function followAddress() {
    const { choices, mistakes } = read();
    const wasOpen = query.open;
    query = choices;
    search.value = query.search;
    span.value = query.span;
    show(part("mistakes"), ...mistakes.map((text) => element("p", {}, text)));
    if (query.open === "" && dialog.open) {
        dialog.close();
        focus(wasOpen);
    }
    refresh();
}

async function refresh() {
    clearTimeout(timer);
    request.abort();
    const own = (request = new AbortController());
    timer = setTimeout(refresh, REQUEST_LIMIT);
    const received = await fetch(`view.json?${parameters({ ...query, span: "" })}`, { signal: own.signal })
        .then((reply) => (reply.ok ? reply.json() : null))
        .catch(() => null);
    if (own.signal.aborted) return;
    clearTimeout(timer);
    // Until the first read, the server itself waits before it answers.
    timer = setTimeout(refresh, received?.age === null && received.problem === null ? 0 : INTERVAL);
    isCutOff = received === null;
    if (received !== null) {
        [view, asked, receivedAt] = [received, { ...query }, Date.now()];
    }
    render();
}

/** Why the data is stale, and how old it is. null if it is live. */
function staleness() {
    const silence = view ? Date.now() - receivedAt : 0;
    const age = view && view.age !== null ? view.age + silence : null;
    if (isCutOff || silence > STALE) {
        const isApplied = query.filter === asked.filter && query.search === asked.search && query.namespace === asked.namespace;
        const choice = isApplied ? "" : " Your filter or search is not applied yet.";
        return { age, why: `The command leasewarden dashboard does not answer. Check that it still runs.${choice}` };
    }
    if (view?.problem) return { age, why: sentence(view.problem) };
    return age !== null && age > STALE ? { age, why: "The store is slow to answer." } : null;
}

function renderFreshness() {
    const stale = staleness();
    const hasData = view !== null && view.age !== null;
    const { Failing = 0, Overdue = 0, NoLeader = 0 } = view?.filters ?? {};
    const urgent = Failing + Overdue + NoLeader;
    const summary = urgent > 0 ? `${number(urgent)} ${urgent === 1 ? "needs" : "need"} attention · ` : "";
    document.body.classList.toggle("is-stale", stale !== null);
    document.title = `${stale ? "Stale · " : summary}Leasewarden`;
    // The age is not in the alert, because a screen reader would repeat that each second.
    const age = stale && stale.age !== null ? `, read ${short(stale.age)} ago` : "";
    show(part("freshness"), stale ? `▲ Stale${age}` : hasData ? "● Live" : "Reading the streams…");
    const heading = hasData ? "This page is stale. " : "Cannot read the streams. ";
    const alert = () => stale && element("p", {}, element("strong", {}, heading), `${stale.why} Trying again.`);
    show(part("stale"), alert());
    // An open dialog hides the page.
    show(part("dialog-stale"), alert());
}

function render() {
    renderFreshness();
    if (!view) return;
    const shown = view;
    const { found, page, pageSize, streams } = shown;
    const focused = document.activeElement?.getAttribute("data-open");
    const reach = SPANS.get(query.span) ?? fitList(shown);

    show(part("title"), shown.title);
    part("board").hidden = shown.total === 0;
    part("empty").hidden = shown.total > 0 || shown.age === null;
    show(part("empty"), ...(part("empty").hidden ? [] : empty(shown)));
    show(part("counts"), ...counts(STATES, shown, asked.filter));
    show(part("tags"), ...counts(TAGS, shown, asked.filter));
    show(part("loads"), ...loads(shown));
    renderNamespaces(shown);
    part("unfilter").hidden = asked.filter === "";
    show(part("unfilter"), asked.filter !== "" && `Only: ${LABELS[/** @type {State | Tag} */ (asked.filter)][1]} ✕`);
    show(part("axis"), ...axis(reach));
    show(part("streams"), ...streams.map((stream) => row(stream, shown, reach)));
    const first = page * pageSize;
    show(part("found"), found === 0 ? "No stream matches." : `${number(first + 1)}–${number(first + streams.length)} of ${number(found)}`);
    for (const [button, isAtEnd] of Object.entries({ previous: page === 0, next: first + pageSize >= found })) {
        part(button).hidden = found <= pageSize;
        // A button with `disabled` would lose the focus.
        part(button).ariaDisabled = String(isAtEnd);
    }
    show(part("notice"), shown.notice !== null && `The timelines begin with the start of the dashboard. ${sentence(shown.notice)}`);

    if (query.open !== "" && asked.open === query.open && shown.age !== null) {
        const command = document.activeElement?.getAttribute("data-copy");
        show(part("details"), ...(shown.open ? details(shown.open, shown) : missing(query.open)));
        // Commands come and go, and a button may now copy another one. The focus stays with its command, or else goes to a harmless button.
        if (command && dialog.open) {
            const button = dialog.querySelector(`[data-copy="${CSS.escape(command)}"]`);
            (button instanceof HTMLElement ? button : part("close")).focus({ preventScroll: true });
        }
        if (!dialog.open) dialog.showModal();
    }
    // The rows change their order, and the focus stays with its stream.
    if (focused && !dialog.open) focus(focused);
}

/** @param {View} shown */
function renderNamespaces(shown) {
    const names = [...new Set([...shown.namespaces.map(([name]) => name), query.namespace])].filter(Boolean);
    part("namespaces").hidden = names.length < 2 && query.namespace === "";
    show(namespace, element("option", { value: "" }, "All"), ...names.map((name) => element("option", { value: name }, name)));
    if (namespace.value !== query.namespace) namespace.value = query.namespace;
}

/** @param {string} id */
function focus(id) {
    const button = part("streams").querySelector(`[data-open="${CSS.escape(id)}"]`);
    if (button instanceof HTMLElement) button.focus({ preventScroll: true });
}

/** @param {HTMLElement} button */
async function copy(button) {
    const line = button.dataset.copy ?? "";
    try {
        await navigator.clipboard.writeText(line);
        copied.line = line;
        render();
    } catch {
        // The browser has refused. The user can still press Ctrl-C.
        getSelection()?.selectAllChildren(button.previousElementSibling ?? button);
    }
}

/** @param {number} pages */
function turn(pages) {
    const page = (view?.page ?? 0) + pages;
    if (!view || page < 0 || page * view.pageSize >= view.found) return;
    choose({ page: page === 0 ? "" : String(page) });
    part("streams").closest("section")?.scrollIntoView();
}

// A search is one step for the back button, and not one for each letter.
search.addEventListener("input", () => choose({ search: search.value, page: "" }, query.search === ""));
namespace.addEventListener("change", () => choose({ namespace: namespace.value, page: "" }));
span.addEventListener("change", () => choose({ span: span.value }, false));
part("unfilter").addEventListener("click", () => {
    // This button is about to disappear.
    search.focus({ preventScroll: true });
    choose({ filter: "", page: "" });
});
part("previous").addEventListener("click", () => turn(-1));
part("next").addEventListener("click", () => turn(1));
part("close").addEventListener("click", () => dialog.close());
// The event `close` comes later than the closing. An update in between would open the dialog again.
new MutationObserver(() => {
    if (dialog.open) return;
    copied.line = "";
    if (query.open === "") return;
    focus(query.open);
    choose({ open: "" });
}).observe(dialog, { attributeFilter: ["open"] });
document.addEventListener("click", ({ target }) => {
    const button = target instanceof Element ? target.closest("button") : null;
    if (button?.dataset.open) choose({ open: button.dataset.open });
    if (button?.dataset.filter) choose({ filter: button.dataset.filter === query.filter ? "" : button.dataset.filter, page: "" });
    if (button?.dataset.copy) copy(button);
});
document.addEventListener("keydown", (event) => {
    if (event.key === "/" && event.target !== search && !dialog.open) {
        event.preventDefault();
        search.focus();
    }
});
// A browser slows down the timers of a hidden page.
document.addEventListener("visibilitychange", refresh);
window.addEventListener("popstate", followAddress);

show(part("legend"), ...legend());
// This also runs while a request hangs.
setInterval(renderFreshness, INTERVAL);
followAddress();
