"""Statistics over time: throughput, failures, backlog, durations and costs, by queue, worker and model."""
