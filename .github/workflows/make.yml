# Runs one make target on Debian. The other workflows call this one.
name: make
on:
  workflow_call:
    inputs:
      name: {type: string, required: true, description: Names the compiler cache and the artifact.}
      arguments: {type: string, required: true}
      image: {type: string, default: "debian:12"}
permissions:
  contents: read
jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: ${{ inputs.image }}
      # The tests mount file systems and create namespaces. /tmp must not be on an overlay file system.
      options: --privileged --init --volume /tmp
    env:
      CCACHE_DIR: /var/cache/ccache
      CCACHE_MAXSIZE: 1G
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make zstd
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        if: github.ref_type != 'tag'
        with:
          path: /var/cache/ccache
          key: ${{ inputs.name }}-${{ github.sha }}
          restore-keys: ${{ inputs.name }}-
      - run: make ${{ inputs.arguments }}
      - uses: actions/upload-artifact@v4
        if: startsWith(inputs.arguments, 'dist')
        with:
          name: ${{ inputs.name }}
          path: build/dist/*curvefs*
          if-no-files-found: error
