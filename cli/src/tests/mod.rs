//! Tests that combine the command line with servers.

mod deployed;
mod fixtures;
mod in_process;
mod released_names;
mod settings;
mod store_prefixes;
mod stored_backup;
