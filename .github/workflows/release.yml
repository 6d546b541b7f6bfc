# Attaches the results of `make dist` to a draft release, which a maintainer then publishes.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  dist:
    strategy:
      matrix:
        arch: [x86_64, aarch64]
    uses: ./.github/workflows/make.yml
    with:
      name: ${{ matrix.arch }}
      arguments: dist ARCH=${{ matrix.arch }}
  draft:
    needs: dist
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with: {merge-multiple: true}
      - run: sha256sum -- *curvefs* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
