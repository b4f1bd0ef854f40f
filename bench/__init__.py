"""Compares Haystore with other stores under wrk. `make bench` runs it; docs/benchmarks.md gives the method."""
