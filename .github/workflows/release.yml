# The environment `release` needs the secrets CARGO_REGISTRY_TOKEN, NPM_TOKEN and PYPI_TOKEN, and the variable REGISTRY, which
# says where images and charts go: a host and a path in lower case. Unless that is GitHub's own registry, also set the secrets
# REGISTRY_USER and REGISTRY_PASSWORD.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
        with:
          conda-packages: mdbook=0.5.2
      - run: cargo xtask release
      - run: cargo xtask try-release
      - run: mv "target/dist/${GITHUB_REF_NAME#v}" release
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: release

  publish:
    needs: build
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write # for the release's page
      packages: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
        with:
          conda-packages: twine
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: release
      # This also compiles xtask, before any step has a secret.
      - run: cargo xtask publish "$GITHUB_REF_NAME" --registry "$REGISTRY" --from release --dry-run
      - name: Log in; skopeo and Helm read Docker's credentials
        run: |
          docker login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<< "$PASSWORD"
          npm_registry=$(npm config get registry)
          npm config set "${npm_registry#https:}:_authToken" "$NPM_TOKEN"
        env:
          USERNAME: ${{ secrets.REGISTRY_USER || github.actor }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
      - run: cargo xtask publish "$GITHUB_REF_NAME" --registry "$REGISTRY" --from release
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
      - run: gh release create "$GITHUB_REF_NAME" release/* --verify-tag --notes "CHANGELOG.md lists the changes."
        env:
          GH_TOKEN: ${{ github.token }}
