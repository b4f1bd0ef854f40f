//! Conformance tests for every service on all bindings. One function per service runs the same checks in
//! process and over real connections. Checks common to all services are in [`shared`].

mod carried;
mod control;
mod cost;
mod filer;
mod master;
mod shared;
mod stage;
mod volume;
