//! Faults that were reported against other tools, reproduced with Leasewarden on a real API server. `docs/dev/scenarios.md`
//! lists them. Each test also fails if its fault did not happen.

mod cases;
mod connections;
mod crowds;
mod endings;
mod outage;
mod page;
mod processes;
mod renewing;
mod stopping;
mod watches;
