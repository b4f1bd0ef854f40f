"""Runs the checks that precede a release, in units that later runs continue. See CONTRIBUTING.md."""
