//! The `leasewarden` program. Its code is in `src/program`.

fn main() -> std::process::ExitCode {
    leasewarden::cli::main()
}
