//! The `psdb` binary. The `cli` library has its implementation.

use std::ffi::c_long;

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_purge_delay, mi_option_t};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// When freed memory goes back to the system, in milliseconds, and from how many KiB on it goes at once. Each option comes with the
/// variable that overrides it (`docs/decisions/048-mimalloc.md`).
const ALLOCATOR_OPTIONS: [(&str, mi_option_t, c_long); 2] = [
    ("MIMALLOC_PURGE_DELAY", mi_option_purge_delay, 25),
    ("MIMALLOC_ARENA_PURGE_IMMEDIATE_SIZE", mi_option_arena_purge_immediate_size, 8 * 1024),
];

fn main() -> std::process::ExitCode {
    for (variable, option, value) in ALLOCATOR_OPTIONS {
        if std::env::var_os(variable).is_none() {
            mimalloc::option_set(option, value);
        }
    }
    cli::main()
}
