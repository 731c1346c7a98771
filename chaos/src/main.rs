//! `convoy-chaos`: see `convoy_chaos::command_line`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    convoy_chaos::command_line::run()
}
