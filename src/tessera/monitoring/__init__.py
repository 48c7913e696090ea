"""See what is happening in a store, and what needs a person: failures, costs, workflows and alerts."""
