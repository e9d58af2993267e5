//! Real coordinators on paused time. Only their store is simulated.

mod commands;
mod spreading;
mod world;
