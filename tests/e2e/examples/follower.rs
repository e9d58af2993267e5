//! The program of `examples/shipping`, which is no member of the workspace.

include!("../../../examples/shipping/src/main.rs");
