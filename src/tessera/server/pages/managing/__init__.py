"""The pages for API keys, limits, schedules, retention and stored data."""
