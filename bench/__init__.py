"""Compares Haystore with other stores under wrk. `make bench` runs it; docs/reference/benchmarks.md gives the method."""
