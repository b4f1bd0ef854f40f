//! The off-site copy under kills, damage, outages and competing writers.

mod bad_input;
mod fixture;
mod history;
mod holds;
mod kill;
mod proxy;
mod random;
mod repairs;
mod replica_count;
mod shipping;
mod site;
mod writers;
