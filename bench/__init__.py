"""Compares Haystore with other stores under wrk. `make bench` runs it; see docs/reference/benchmarks.md."""
