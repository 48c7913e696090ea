"""Run unmodified workers against a real store, on simulated time. See tests/system/simulation/README.md."""
