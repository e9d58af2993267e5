//! The model: every schedule of a few contenders, one API server and a bad network, up to stated bounds.
//!
//! The contenders run the production code: [`Known`](super::known::Known) and the bodies of our writes. The model simulates
//! everything around it:
//!
//! | file | what it does |
//! |---|---|
//! | `server` | the API server, compared with a real one |
//! | `bounds` | the parameters of a search |
//! | `world` | the whole state of the simulation, and everything that can happen next |
//! | `contender` | one call of `lead`, from its first request to its release, and the request loop of `LeaseLockService::run_steps` |
//! | `edits` | edits of the Lease by other people and tools |
//! | `crash` | a holder's crash, and the operator's release |
//! | `hold` | a minimum hold, and a pause that takes the lock from it |
//! | `rules` | the safety rules, each of which can be switched off |
//! | `search` | tries every schedule, the shortest first |
//! | `runs` | the situations that are searched, with all rules and without each rule |
//! | `walk` | long random schedules with all faults at once |
//!
//! `docs/dev/proof.md` says what this proves. `traces.md` shows what goes wrong without each rule.

mod bounds;
mod contender;
mod crash;
mod edits;
mod hold;
mod rules;
mod runs;
mod search;
mod server;
mod walk;
mod world;
