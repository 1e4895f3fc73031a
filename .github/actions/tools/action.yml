name: tools
description: Puts Python 3.15 and GCC 16 on PATH, as docs/start/install.md does
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - shell: bash
      run: |
        micromamba create -y -p ~/grapevine-tools -c conda-forge python=3.15 gcc=16
        echo ~/grapevine-tools/bin >>"$GITHUB_PATH"
