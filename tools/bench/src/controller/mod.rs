//! Our side of `make bench ARGS=controller`. Only its times are measured, so it needs no small binary like `leasewarden-elector`.

mod reconciler;
mod replica;

pub(crate) use replica::{Options, run};
