//! The `psdb` binary. The `cli` library has its implementation.

use mimalloc::sys::mi_option_arena_purge_immediate_size;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// From this size on, freed memory goes back to the system at once (`docs/decisions/048-mimalloc.md`).
const RETURNED_AT_ONCE_KIB: std::ffi::c_long = 8 * 1024;

fn main() -> std::process::ExitCode {
    if std::env::var_os("MIMALLOC_ARENA_PURGE_IMMEDIATE_SIZE").is_none() {
        mimalloc::option_set(mi_option_arena_purge_immediate_size, RETURNED_AT_ONCE_KIB);
    }
    storage::set_purge(|| mimalloc::collect(true));
    cli::main()
}
