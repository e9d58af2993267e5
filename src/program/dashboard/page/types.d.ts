// The reply to /view.json, which view.rs writes. Times are milliseconds on the store's clock.

export type State = "no-leader" | "paused" | "flapping" | "moved" | "steady";

/** A leadership, or a pause. */
export interface Term {
    holder: string;
    replica: string | null;
    pause: string | null;
    token: string | null;
    from: number | null;
    to: number | null;
    /** null while it lasts. */
    ended: string | null;
}

export interface Stream {
    id: string;
    name: string;
    namespace: string | null;
    state: State;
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
    problem: string | null;
    /** Why the operator's history is missing. */
    notice: string | null;
    whyEmpty: string | null;
    total: number;
    namespaces: [name: string, streams: number][];
    /** Counts and loads are those of the chosen namespace. The search does not change them. */
    counts: Partial<Record<State, number>>;
    replicas: number;
    loads: { name: string; namespace: string | null; streams: number }[];
    found: number;
    page: number;
    pageSize: number;
    streams: Stream[];
    open: { stream: Stream; commands: Command[] } | null;
    firstStream: string;
}
