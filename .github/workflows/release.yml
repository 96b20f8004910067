name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  advisories:
    uses: ./.github/workflows/advisories.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: packaging/version --check "${GITHUB_REF_NAME#v}"
      - run: .github/in-debian ./justw release amd64 arm64
        env:
          PACKAGES: gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
          FARVIEW_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
      - uses: actions/upload-artifact@v6
        with:
          name: artefacts
          path: target/artefacts
          if-no-files-found: error

  # Only this job may write, and it runs no code of the dependencies.
  publish:
    needs: [test, advisories, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: artefacts
      - run: sha256sum --check SHA256SUMS
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
          UPGRADES: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/docs/guides/upgrades.md
        run: >-
          gh release create "$GITHUB_REF_NAME" ./* --repo "$GITHUB_REPOSITORY" --verify-tag --prerelease="$PRERELEASE"
          --generate-notes --notes "Read [Upgrades]($UPGRADES) before you update."
