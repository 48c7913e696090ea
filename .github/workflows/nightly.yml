name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  slow:
    uses: ./.github/workflows/make.yml
    with:
      target: test-slow
      minutes: 150

  pythons:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    uses: ./.github/workflows/make.yml
    with:
      target: test
      python: ${{ matrix.python }}

  macos:
    uses: ./.github/workflows/make.yml
    with:
      target: test
      python: "3.13"
      system: macos-15

  coverage:
    uses: ./.github/workflows/make.yml
    with:
      target: coverage
      python: "3.15" # where measuring costs least
