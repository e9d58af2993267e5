//! `--label-leader` of `run` and `serve`: keeps a label on the leader's Pod, and on no other, so that a Service can select it.
//!
//! | file | what it does |
//! |---|---|
//! | `marks` | names the label of a stream, and decides whose label is outdated |
//! | `labeler` | labels this Pod while it leads, and runs `former` beside that. A slow request of one never delays the other |
//! | `former` | removes the labels of former leaders, which may be frozen or cut off |
//! | `pods` | sends the requests, each with a deadline |

mod former;
mod labeler;
mod marks;
mod pods;

#[cfg(target_os = "linux")]
pub(crate) use labeler::LabelTask;
pub(crate) use labeler::Labeler;
pub(crate) use marks::Lead;
