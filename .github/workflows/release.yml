# CONTRIBUTING.md says what the repository's owner has to set up, and how to go on after a failure.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  GH_REPO: ${{ github.repository }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
        with:
          conda-packages: nodejs=26
      - run: cargo xtask pre-release

  platform:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, archive: x86_64-linux }
          - { runner: ubuntu-24.04-arm, archive: aarch64-linux }
          - { runner: macos-15, archive: aarch64-macos }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
        with:
          conda-packages: nodejs=26
      - run: cargo xtask release --only platform
      - name: Run the tests of a new Rust project
        run: |
          tar -xzf target/dist/*/sagamesh-*-${{ matrix.archive }}.tar.gz --strip-components=1 -C "$RUNNER_TEMP"
          cd "$RUNNER_TEMP"
          bin/meshctl init travel
          cd travel
          MESHCTL=$RUNNER_TEMP/bin/meshctl cargo test
      - uses: actions/upload-artifact@v7
        with:
          name: platform-${{ matrix.archive }}
          path: target/dist

  shared:
    needs: platform
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
        with:
          conda-packages: mdbook=0.5.2 nodejs=26
      - uses: actions/download-artifact@v8
        with:
          pattern: platform-*
          merge-multiple: true
          path: target/dist
      - run: cargo xtask release --only shared
      - run: cargo xtask try-release
      - run: cargo xtask publish "$GITHUB_REF_NAME" --registry "$REGISTRY" --dry-run
        env:
          REGISTRY: ${{ vars.REGISTRY }}
      - run: mv "target/dist/${GITHUB_REF_NAME#v}" release
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: release
      # A job that may publish compiles nothing, because every build script could ask for its tokens.
      - uses: actions/upload-artifact@v7
        with:
          name: xtask
          path: target/debug/xtask

  demo:
    needs: shared
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: macos-15, archive: aarch64-macos }
          - { runner: ubuntu-24.04-arm, archive: aarch64-linux }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          sparse-checkout: .github
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - run: sh .github/demo.sh release ${{ matrix.archive }}

  page:
    needs: [checks, demo]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      # The page is a draft until it has every file. A finished one is kept, because the registries may have its files already.
      - run: |
          case $(gh release view "$GITHUB_REF_NAME" --json isDraft --jq .isDraft) in
            false) exit ;;
            true) gh release delete "$GITHUB_REF_NAME" --yes ;;
          esac
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --notes "CHANGELOG.md lists the changes."
        env:
          GH_TOKEN: ${{ github.token }}

  publish:
    needs: page
    strategy:
      fail-fast: false
      matrix:
        registry: [oci, npm, pypi, crates]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write # for trusted publishing
      packages: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: xtask
      # The files come from the page, so that every registry gets the same ones even if an earlier job has run again.
      - run: gh release download "$GITHUB_REF_NAME" --dir release
        env:
          GH_TOKEN: ${{ github.token }}

      # skopeo and Helm read Docker's credentials.
      - if: matrix.registry == 'oci'
        run: docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<< "$PASSWORD"
        env:
          USERNAME: ${{ secrets.REGISTRY_USER || github.actor }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
      # npm from 11.5.1, and twine from 6.1, get their own tokens.
      - if: matrix.registry == 'npm'
        uses: actions/setup-node@v7
        with:
          node-version: 26
      - if: matrix.registry == 'pypi'
        run: pipx install twine==7.0.0
      - if: matrix.registry == 'crates'
        id: crates
        uses: rust-lang/crates-io-auth-action@v1

      - run: chmod +x xtask && ./xtask publish "$GITHUB_REF_NAME" ${{ matrix.registry }} --registry "$REGISTRY" --from release
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.crates.outputs.token }}
