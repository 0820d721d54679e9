name: tools
description: Installs what the README and CONTRIBUTING.md ask for. The tests install their servers themselves.
inputs:
  conda-packages:
    description: Further programs from conda-forge
    default: ""
runs:
  using: composite
  steps:
    - name: Install the Rust of Cargo.toml
      shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: mamba-org/setup-micromamba@v3
      with:
        environment-name: tools
        create-args: python=3.11 pip ${{ inputs.conda-packages }}
        micromamba-root-path: ${{ runner.temp }}/micromamba
        init-shell: none
    - shell: bash
      run: echo "$RUNNER_TEMP/micromamba/envs/tools/bin" >> "$GITHUB_PATH"
    - name: Make room for the builds, list the packages that tests unpack, and allow the namespaces of Buildah
      if: runner.os == 'Linux'
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet
        sudo apt-get update
        sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
