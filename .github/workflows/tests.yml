name: Tests
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: true
jobs:
  debian-12:
    uses: ./.github/workflows/make.yml
    with: {name: debian-12, arguments: test EXTRA_TESTS="lint asan-ci soak nemesis checker long"}
  debian-13:
    uses: ./.github/workflows/make.yml
    with: {name: debian-13, arguments: demo test, image: "debian:13"}
