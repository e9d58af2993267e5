//! Faults that were reported against other tools, reproduced with Leasewarden on a real API server. `README.md`
//! lists them. Each test also fails if its fault did not happen.

mod connections;
mod endings;
mod page;
mod processes;
mod stopping;

mod long {
    mod cases;
    mod crowds;
    mod outage;
    mod renewing;
    mod watches;
}
