//! The `hay-component-bench` binary. It uses the allocators of an installed `hay`, because it measures memory.

use std::process::ExitCode;

fn main() -> ExitCode {
    hay_server::allocator::register_purge(hay_jemalloc::purge);
    hay_server::allocator::tune();
    hay_component_bench::main()
}
