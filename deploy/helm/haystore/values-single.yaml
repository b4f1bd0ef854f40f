# One pod with one disk. It is unavailable while it restarts, and the data is only as safe as that disk.
mode: single
