// Leader election and locks, through `leasewarden serve`. tsc checks the sources against these declarations.

export interface ServerOptions {
  /** The server's address. Default: `LEASEWARDEN_URL`, or http://127.0.0.1:7070. */
  url?: string;
}

export interface LockOptions extends ServerOptions {
  /** How long the lock stays held without a renewal. At least 500. Default: 15000. */
  ttlMs?: number;
}

export interface LeadOptions extends LockOptions {
  /** Ends the wait, or asks the work to stop. It never releases a lock that your work has. */
  signal?: AbortSignal;
  /** The leadership is lost if the work has not called `progress` for this long. Default: no watchdog. */
  watchdogMs?: number;
  /** The lock stays held for at least this long, even if the work ends sooner. Either 0, the default, or at least 500. */
  minHoldMs?: number;
}

export interface LeadOnceOptions extends LeadOptions {
  /** Throws a `LockError` with the code "held" if another instance leads for longer. 0 tries once. It never stops your work. */
  waitMs?: number;
}

export interface LoopOptions extends LeadOptions {
  /** Logs an error, and competes again after a pause. Default: false, so that the error is thrown. */
  restart?: boolean;
}

export interface JobOptions extends LeadOptions {
  /** No replica runs the job again within this time. Choose about half the time between two runs. */
  minHoldMs: number;
}

export interface Leadership {
  /** The fencing token. Send it with each write. */
  readonly token: number;
  /** Aborted when you should finish your work: the server asks for it, your signal is aborted, or the lock is lost. */
  readonly stopping: AbortSignal;
  /** Aborted when you no longer lead. Stop at once. */
  readonly lost: AbortSignal;
  /** Whether to go on: you lead, and nobody has asked you to stop. */
  isValid(): boolean;
  /** For how many milliseconds you still lead without a renewal, also after a request to stop. 0 after a loss. */
  remaining(): number;
  /** Tells the watchdog that the work is alive. This is cheap enough for each event. */
  progress(): void;
  /** Says that the work has failed, and aborts `stopping`. Everybody who may read the lock can read `message`. */
  fail(message: string): void;
  /** Lets another process lead. Call it when your work has ended, also after a loss. */
  release(): void;
}

/** You hold the lock until `performance.now()` reaches `until`. Send `token` with each write. */
export interface Grant {
  token: number;
  until: number;
}

/** Why a request failed. */
export class LockError extends Error {
  constructor(problem: { detail: string; code: string; status: number });
  /** "held", "not-held", "expired", "interrupted", "unknown" or another one. */
  code: string;
  status: number;
}

/**
 * Waits until this process leads the stream, or throws the reason of `signal`. `release` cannot know whether your work has thrown,
 * so call `fail` then, or use `leadOnce`.
 */
export function lead(stream: string, options?: LeadOnceOptions): Promise<Leadership>;

/**
 * Waits until this process leads, awaits `work`, and releases the lock. An error of `work` is reported as a failure, with its type only.
 * In each call that takes work, an array of promises as the result keeps the lock until all have settled, or the lock is lost. The first
 * rejection asks the others to stop, and becomes the work's error. A generator or a running child process as the result is a `TypeError`.
 */
export function leadOnce<T>(stream: string, work: (leadership: Leadership) => Promise<T> | T, options?: LeadOnceOptions): Promise<T>;

/**
 * Waits for the lock, awaits `work`, releases the lock, and returns the work's result. If the lock was lost or the work was asked to stop,
 * this throws a `LockError` with the code "interrupted". With any other code, the work never began. An error of `work` comes first.
 * The server's request to stop counts only if `isValid()` has returned false, or the work uses `stopping` at all.
 * The lock is not reentrant: work that awaits the same lock waits forever, or until `waitMs` has passed.
 */
export function withLock<T>(
  name: string,
  work: (leadership: Leadership) => Promise<T> | T,
  options?: Omit<LeadOnceOptions, "minHoldMs">,
): Promise<T>;

/**
 * Awaits `work` unless another replica runs this job, or has begun it within `minHoldMs`. Returns whether it ran. Call this from the
 * scheduler of each replica. An error of `work` is reported as a failure, and thrown. If the server cannot tell, this throws a `LockError`.
 * Its code is "interrupted" if the job has lost its lock, or has seen a request to stop: `isValid()` has returned false, the work uses
 * `stopping` at all, or an abort has ended it. A job that returns without having seen the request has finished, also after a shutdown.
 */
export function runJob(stream: string, work: (leadership: Leadership) => unknown, options: JobOptions): Promise<boolean>;

/**
 * Like `leadOnce`, again and again. Ends when `signal` is aborted, or without `restart` when `work` throws.
 * An abort by `stopping` or `lost` is no error. With `restart`, the promise is rejected only for a mistake in your program.
 * Without `minHoldMs`, it is a mistake if the first turn returns within a second, and has never asked whether it still leads.
 */
export function leadUntilShutdown(
  stream: string,
  work: (leadership: Leadership) => Promise<void> | void,
  options?: LoopOptions,
): Promise<void>;

/** Takes the lock. Throws a `LockError` if another instance holds it. */
export function acquire(stream: string, instance: string, options?: LockOptions): Promise<Grant>;

/** Extends the lock. Call this every third of the TTL. */
export function renew(stream: string, instance: string, options?: LockOptions): Promise<Grant>;

/** Frees the lock, if `instance` holds it. */
export function release(stream: string, instance: string, options?: ServerOptions): Promise<void>;
