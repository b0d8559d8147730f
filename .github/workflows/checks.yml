# Checked with actionlint, but it has not run on GitHub. The whole gate is .ci/run.
name: checks
on: [push, pull_request]
permissions:
  contents: read

jobs:
  quick:
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-latest
    container: ${{ matrix.image }} # scripts/setup uses the distribution's Python
    strategy:
      fail-fast: false
      matrix:
        include:
          - { python: "3.11", image: "debian:12" }
          - { python: "3.12", image: "ubuntu:24.04" }
          - { python: "3.13", image: "debian:13" }
    steps:
      - run: apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y git python3-venv
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - run: git config --global --add safe.directory "$PWD" && scripts/test quick

  audit:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: pipx run pip-audit --disable-pip --require-hashes --requirement constraints.txt

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: quick
    runs-on: ubuntu-latest
    container: ${{ matrix.image }}
    strategy:
      matrix:
        include:
          - { name: debian-12, image: "debian:12", option: "" }
          - { name: debian-13, image: "debian:13", option: "" }
          - { name: rpm, image: "debian:12", option: --rpm }
    steps:
      - run: apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y git python3-venv
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - if: matrix.name == 'rpm'
        uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD" && scripts/package ${{ matrix.option }}
      - uses: actions/upload-artifact@v4
        with: { name: "${{ matrix.name }}", path: dist }
