"""Clusters of machines, their faults and their clients, for `machine_faults.py` and `test_machines*.py`."""
