name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-agents, test-durable, test-packaging, test-service, test-store, test-team]
    uses: ./.github/workflows/make.yml
    with:
      target: ${{ matrix.target }}
