"""Checks that programs written for a released version of the Rust crates or the Python package still work."""
