//! Has the linker pack the program's relocations. Unpacked, they take 3 MB, which every start reads and which then stay resident.
//!
//! Invariant: it does so only if the C library is known to apply packed relocations (`DT_RELR`).

#![allow(clippy::print_stdout)]

use std::env::var;
use std::process::Command;

const GLIBC_MIN: (u32, u32) = (2, 36);

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_native =
        var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu") && var("HOST") == Ok(target));
    if is_native && glibc_version().is_some_and(|version| version >= GLIBC_MIN) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}

fn glibc_version() -> Option<(u32, u32)> {
    let said =
        String::from_utf8(Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout).ok()?;
    let mut numbers = said.trim().strip_prefix("glibc ")?.split('.').map_while(|number| number.parse().ok());
    numbers.next().zip(numbers.next())
}
