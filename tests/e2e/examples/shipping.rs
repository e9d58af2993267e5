//! The program of `examples/shipping`, whose work a test can break by creating a file in its container.

use std::{fs::remove_file, hint::black_box};

/// Only the work prints with this, so the example needs no hook for tests.
macro_rules! println {
    ($($line:tt)*) => {{
        break_on_request();
        std::println!($($line)*);
    }};
}

fn break_on_request() {
    if remove_file("/dev/shm/block").is_ok() {
        std::thread::sleep(Duration::MAX);
    }
    if remove_file("/dev/shm/allocate").is_ok() {
        black_box(vec![1_u8; 1 << 30]);
    }
}

include!("../../../examples/shipping/src/main.rs");
