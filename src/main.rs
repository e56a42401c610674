//! The `psdb` binary. The `cli` library has its implementation.

fn main() -> std::process::ExitCode {
    cli::main()
}
