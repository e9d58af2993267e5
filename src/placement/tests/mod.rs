//! Real coordinators on paused time. Only their store is simulated.

mod commands;
mod moves;
mod spreading;
mod world;
