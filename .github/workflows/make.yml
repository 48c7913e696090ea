# Runs one make target on a new machine, for the other workflows. The target installs its own tools.
name: Make

on:
  workflow_call:
    inputs:
      target:
        type: string
        required: true
      python:
        type: string
        default: "3.11"
      system:
        type: string
        default: ubuntu-24.04
      minutes:
        type: number
        default: 45

permissions:
  contents: read

jobs:
  make:
    name: make ${{ inputs.target }}
    runs-on: ${{ inputs.system }}
    timeout-minutes: ${{ inputs.minutes }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests unpack earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@v6
        id: python
        with:
          python-version: ${{ inputs.python }}
      - name: Allow user namespaces
        if: inputs.target != 'test'
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Run the tests
        env:
          TARGET: ${{ inputs.target }}
          PYTHON: ${{ steps.python.outputs.python-path }}
        run: |
          ulimit -Sn 1024
          make "$TARGET"
      - uses: actions/upload-artifact@v6
        if: failure() || cancelled()
        with:
          name: logs-${{ inputs.target }}-${{ inputs.system }}-${{ inputs.python }}
          path: build/logs
