repository
scripted_agent "write README.md Hello"
