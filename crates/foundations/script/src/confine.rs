//! Takes from a worker all that it does not need to compute, before it reads its first request.
//!
//! Everywhere, it closes inherited files and can open no other file or socket. On Linux, the kernel also limits its memory, and a
//! seccomp filter allows only a short list of system calls. Invariant: if a step fails, the worker runs no script.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const OPEN_FILES: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// Confines all threads of this process, which may then allocate so much more memory.
pub(crate) fn confine(memory_bytes: usize) -> io::Result<()> {
    // The Raft log opens its files without `O_CLOEXEC`, and so may the program that has started the node.
    let names = std::fs::read_dir(OPEN_FILES)?.map(|entry| entry.map(|entry| entry.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        if let Ok(number @ 3..) = name.to_string_lossy().parse::<i32>() {
            // The listing has its own descriptor too, which is closed already.
            let _ = nix::unistd::close(number);
        }
    }
    if cfg!(target_os = "linux") {
        // Only a preference: if the machine runs out of memory, the kernel should end this process and not the node.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        limit(Resource::Data, data_bytes()? + memory_bytes as u64)?;
    }
    for resource in [Resource::Core, Resource::Fsize, Resource::Nofile, Resource::Nproc] {
        limit(resource, 0)?;
    }
    #[cfg(target_os = "linux")]
    filter_system_calls().map_err(io::Error::other)?;
    Ok(())
}

fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let value = Some(value.min(getrlimit(resource).maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(resource, Rlimit { current: value, maximum: value })?)
}

/// What counts towards `RLIMIT_DATA` now.
fn data_bytes() -> io::Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let field = status.lines().find_map(|line| line.strip_prefix("VmData:")?.split_whitespace().next());
    Ok(1024 * field.unwrap_or_default().parse::<u64>().map_err(io::Error::other)?)
}

/// Other calls fail with `EPERM`. The C library tries some, for example to read the time zone, and does without them.
#[cfg(target_os = "linux")]
fn filter_system_calls() -> seccompiler::Result<()> {
    use nix::libc;
    use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, TargetArch};

    let pipes = [libc::SYS_read, libc::SYS_write, libc::SYS_writev];
    let memory = [
        libc::SYS_brk,
        libc::SYS_mmap,
        libc::SYS_mremap,
        libc::SYS_munmap,
        libc::SYS_mprotect,
        libc::SYS_madvise,
    ];
    let time =
        [libc::SYS_clock_gettime, libc::SYS_gettimeofday, libc::SYS_clock_nanosleep, libc::SYS_nanosleep];
    let threads = [libc::SYS_futex, libc::SYS_sched_yield, libc::SYS_getppid, libc::SYS_getrandom];
    let signals = [
        libc::SYS_rt_sigaction,
        libc::SYS_rt_sigprocmask,
        libc::SYS_rt_sigreturn,
        libc::SYS_sigaltstack,
        libc::SYS_restart_syscall,
    ];
    let allowed =
        [&pipes[..], &memory, &time, &threads, &signals, &[libc::SYS_exit, libc::SYS_exit_group]].concat();
    let filter = SeccompFilter::new(
        allowed.into_iter().map(|call| (call, Vec::new())).collect(),
        SeccompAction::Errno(libc::EPERM.unsigned_abs()),
        SeccompAction::Allow,
        TargetArch::try_from(std::env::consts::ARCH)?,
    )?;
    seccompiler::apply_filter_all_threads(&BpfProgram::try_from(filter)?)
}
