//! Conformance tests for every service on all bindings. One function per service runs the same checks in
//! process and over real connections. Checks common to all services are in [`shared`].

mod control;
mod cost;
mod filer;
mod fixture;
mod master;
mod multiplexed;
mod shared;
mod volume;
