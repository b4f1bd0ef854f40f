"""Three machines in network namespaces, their faults and their clients. `machine_faults.py` has the tests."""
