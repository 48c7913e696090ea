tessera enqueue jobs "Summarise the Q3 report"
