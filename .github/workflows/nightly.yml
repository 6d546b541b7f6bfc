name: Nightly
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
permissions:
  contents: read
jobs:
  soak:
    uses: ./.github/workflows/make.yml
    with: {name: soak, arguments: soak SOAK="--seconds 7200"}
  asan:
    uses: ./.github/workflows/make.yml
    with: {name: asan, arguments: test EXTRA_TESTS=asan}
  tsan:
    uses: ./.github/workflows/make.yml
    with: {name: tsan, arguments: test EXTRA_TESTS=tsan}
