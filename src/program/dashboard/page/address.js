// Keeps the user's choices in the URL, so that a reload, the back button and a link show the same.

import { LABELS } from "./words.js";

/** An empty text chooses nothing. */
const NOTHING = { filter: "", search: "", namespace: "", page: "", span: "", open: "" };
/** @typedef {typeof NOTHING} Choices */

/** How far a timeline can reach back. */
export const SPANS = new Map([["1m", 60000], ["10m", 600000], ["1h", 3600000], ["1d", 86400000]]);

/** The choices in the URL, and a sentence about each that cannot be used. People edit URLs, and the server refuses a wrong request. */
export function read() {
    const choices = { ...NOTHING };
    const parameters = new URLSearchParams(location.search);
    for (const name of /** @type {(keyof Choices)[]} */ (Object.keys(choices))) {
        choices[name] = parameters.get(name) ?? "";
    }
    /** @type {[keyof Choices, boolean, string][]} */
    const rules = [
        ["filter", Object.hasOwn(LABELS, choices.filter), `one of ${Object.keys(LABELS).join(", ")}`],
        ["span", SPANS.has(choices.span), `one of ${[...SPANS.keys()].join(", ")}`],
        ["page", /^\d{1,9}$/.test(choices.page), "a number, from 0"],
    ];
    const mistakes = [];
    for (const [name, isValid, wanted] of rules) {
        if (isValid || choices[name] === "") continue;
        mistakes.push(`The ${name} in this address is ignored. It must be ${wanted}.`);
        choices[name] = "";
    }
    return { choices, mistakes };
}

/** @param {Partial<Choices>} choices */
export function parameters(choices) {
    return new URLSearchParams(Object.entries(choices).filter(([, value]) => value !== ""));
}

/**
 * @param {Choices} choices
 * @param {boolean} isStep whether the back button undoes it
 */
export function write(choices, isStep) {
    const url = new URL(location.href);
    url.search = String(parameters(choices));
    if (url.href !== location.href) history[isStep ? "pushState" : "replaceState"](null, "", url);
}
