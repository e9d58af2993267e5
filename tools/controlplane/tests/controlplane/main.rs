//! Tests the control plane: how its programs are installed, what it offers to tests, and how it ends.

#![allow(clippy::unwrap_used)]

mod a_shared_control_plane;
mod common;

mod nightly {
    mod a_control_plane_of_ones_own;
    mod nothing_is_left_behind;
    mod programs_are_built_once;
    mod run_passes_everything_on;
}
