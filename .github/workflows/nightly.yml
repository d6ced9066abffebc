name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Gate
            command: bash .ci/run
          - name: Soak, with the shipped JIT settings
            command: npm run verify -- tests cluster long --soak
          # FIRST_SEED increases with each run, so that new seeds are tested every night.
          - name: Simulator
            command: npm run simulate -- --seeds "$FIRST_SEED..$((FIRST_SEED + 4999))"
          - name: Model of the library
            command: npm run verify -- recipes --seeds 5000
          - name: Embedded nodes with crashes
            command: npm run verify -- embedded
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          # Fetch all history, because the compatibility tests build the released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Allow the user namespaces in which tests simulate several hosts
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Install Valkey, which the gate would otherwise get through micromamba
        if: matrix.name == 'Gate'
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends valkey-server
      - run: npm ci
      - run: echo "FIRST_SEED=$((1800000000 + GITHUB_RUN_NUMBER * 5000))" >> "$GITHUB_ENV"
      - run: ${{ matrix.command }}

  image:
    name: Container image
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: docker build -t rusty-boat:local -f docs/deploy/Dockerfile .
      - name: Put and get a key in the container
        run: |
          docker run --detach --name boat rusty-boat:local node --id 1 --listen 127.0.0.1:7101 --insecure --http 127.0.0.1:7100
          docker exec boat rusty-boat client put greeting hello --nodes 127.0.0.1:7101 --timeout 60s
          test "$(docker exec boat rusty-boat client get greeting --nodes 127.0.0.1:7101)" = hello
          docker stop boat
          test "$(docker wait boat)" = 0
