# Checked with actionlint, but it has not run on GitHub. The whole gate is .ci/run.
name: checks
on: [push, pull_request]
permissions:
  contents: read

jobs:
  quick:
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-latest
    container: ${{ matrix.image }} # without the newest Python, scripts/setup uses the distribution's
    strategy:
      fail-fast: false
      matrix:
        include:
          - { python: "3.11", image: "debian:12" }
          - { python: "3.12", image: "ubuntu:24.04" }
          - { python: "3.13", image: "debian:13" }
          - { python: "3.15", image: "python:3.15" }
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
          - { name: debian12, image: "debian:12", option: "" }
          - { name: debian13, image: "debian:13", option: "" }
          - { name: rpm, image: "debian:12", option: --rpm }
    steps:
      - run: apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y git python3-venv
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - if: matrix.name == 'rpm'
        uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD" && scripts/package ${{ matrix.option }}
      - if: matrix.name != 'rpm'
        name: Name the package after its release of Debian
        run: for file in dist/*.deb; do mv "$file" "${file%_*}_${{ matrix.name }}_${file##*_}"; done
      - uses: actions/upload-artifact@v4
        with: { name: "${{ matrix.name }}", path: dist, if-no-files-found: error }

  release:
    needs: packages
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { path: dist, merge-multiple: true }
      - name: Add the source archive and the checksums
        run: |
          version=$(scripts/version)
          if [ "v$version" != "$GITHUB_REF_NAME" ]; then
            echo "The tag $GITHUB_REF_NAME is on version $version: make releases with scripts/release." >&2
            exit 1
          fi
          git archive --prefix="corolistener-$version/" --output="dist/corolistener-$version.tar.gz" HEAD
          cd dist
          sha256sum corolistener* >SHA256SUMS
      - name: Attach the files to the tag's release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
            gh release upload --clobber "$GITHUB_REF_NAME" dist/*
          else
            changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
            gh release create --verify-tag --notes "Read the [changelog]($changelog) before you upgrade." "$GITHUB_REF_NAME" dist/*
          fi
