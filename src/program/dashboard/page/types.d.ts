// The reply to /view.json, which view.rs writes. Times are milliseconds on the store's clock.

/** The one state of a stream, as in `leasewarden status`. */
export type State = "Failing" | "Overdue" | "NoLeader" | "Paused" | "Leading" | "Idle";
/** What else is worth a look at a stream that has a leader. */
export type Tag = "Skipping" | "Flapping" | "Behind" | "UnplannedMove" | "UnknownMove" | "PlannedMove";
export type Ending = "Finished" | "Released" | "Failed" | "Stalled" | "Crashed" | "Expired" | "Changed" | "Freed" | "Unknown";

/** A leadership, or a pause. */
export interface Term {
    holder: string;
    replica: string | null;
    pause: string | null;
    token: string | null;
    from: number | null;
    to: number | null;
    /** When its minimum hold began. null if the dashboard has seen none. */
    holdFrom: number | null;
    /** As in `leasewarden history`. null while it holds the lock. */
    ended: string | null;
    /** null while its work runs. During a minimum hold, it is set before `ended`. */
    ending: Ending | null;
    failure: string | null;
}

export interface Work {
    state: State;
    /** A sentence. */
    why: string;
    tags: Tag[];
    failures: number;
    finishedRuns: number;
    lagSeconds: number | null;
    watchdogSeconds: number | null;
}

export interface Stream {
    id: string;
    name: string;
    namespace: string | null;
    work: Work;
    since: number | null;
    expiresAt: number | null;
    /** null if the replicas do not say so. */
    standbys: string[] | null;
    /** The latest first. */
    terms: Term[];
}

export interface Command {
    purpose: string;
    line: string;
}

export interface View {
    title: string;
    /** When the store last answered. */
    now: number;
    /** How long ago that was. null if it never has. */
    age: number | null;
    /** When it first answered. */
    firstRead: number;
    problem: string | null;
    /** Why the operator's history is missing. */
    notice: string | null;
    whyEmpty: string | null;
    total: number;
    namespaces: [name: string, streams: number][];
    /** The counts in `filters` and the loads are those of the chosen namespace. The search and the filter do not change them. */
    filters: Partial<Record<State | Tag, number>>;
    replicas: number;
    loads: { name: string; namespace: string | null; streams: number }[];
    found: number;
    page: number;
    pageSize: number;
    streams: Stream[];
    open: { stream: Stream; commands: Command[] } | null;
    firstStream: string;
}
