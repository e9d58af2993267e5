// How states, endings, numbers and times read on the page. Each state and ending has a sign, so that none depends on a colour.

/** @import { Ending, State, Tag, Term } from "./types" */

/** @typedef {[sign: string, name: string, meaning: string]} Label */

/** @type {Record<State, Label>} */
export const STATES = {
    Failing: ["✕", "Failing", "The work has failed and does not run, it keeps failing, or the leader reports a problem"],
    Overdue: ["!", "Overdue", "The leader has missed its renewals, but its lock has not expired yet"],
    NoLeader: ["∅", "No leader", "Nobody leads, although somebody should"],
    Paused: ["‖", "Paused", "Nobody can lead until the pause ends"],
    Leading: ["●", "Leading", "An instance leads, and its work has not ended"],
    Idle: ["✓", "Idle", "The last work finished, or was stopped on request"],
};

/** @type {Record<Tag, Label>} */
export const TAGS = {
    Skipping: ["»", "Skipping events", "The follower has skipped an event in the last 15 minutes"],
    Flapping: ["▲", "Flapping", "More than 5 new leaders in 10 minutes"],
    Behind: ["«", "Behind", "The work is at least a minute behind its input"],
    UnplannedMove: ["✕", "Unplanned move", "A new leader in the last 10 minutes, because the one before it was lost"],
    UnknownMove: ["?", "Moved", "A new leader in the last 10 minutes. The reason is not known"],
    PlannedMove: ["→", "Planned move", "A new leader in the last 10 minutes, after a release"],
};

export const LABELS = { ...STATES, ...TAGS };

/** @type {Record<Ending, [sign: string, tone: "planned" | "unplanned" | "unknown", verb: string]>} */
export const ENDINGS = {
    Finished: ["✓", "planned", "finished"],
    Released: ["○", "planned", "released the lock"],
    Failed: ["✕", "unplanned", "failed"],
    Crashed: ["✕", "unplanned", "crashed"],
    Expired: ["✕", "unplanned", "did not renew the lock in time"],
    Stalled: ["…", "unplanned", "stalled"],
    Changed: ["!", "unplanned", "lost the lock"],
    Freed: ["○", "unknown", "left no failure. Its lock was released or deleted"],
    Unknown: ["?", "unknown", "ended in an unknown way"],
};

export const NONE = "–";

/**
 * How a leadership ended, in one word such as `Failed` or `Crashed(OOMKilled)`. null while its work runs.
 * @param {Term} term
 */
export function ending(term) {
    return term.ending === "Crashed" || term.ending === "Changed" ? term.ended : term.ending;
}

/** @param {number} count */
export function number(count) {
    // toLocaleString would delay the first paint, because it loads the data of a locale.
    return String(count).replace(/\B(?=(\d{3})+$)/g, ",");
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

/**
 * A message of the command line as a sentence.
 * @param {string} text
 */
export function sentence(text) {
    return text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");
}
