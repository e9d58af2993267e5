//! Real coordinators on paused time. Only their store is simulated.

mod commands;
mod world;

mod long {
    mod moves;
    mod spreading;
}
