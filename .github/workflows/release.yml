# Creates a draft release for a tag such as v1.2.3. See docs/internals/contributing.md for the full
# release process.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  release:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          # Fetch all history, because the new version is checked against the released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm ci
      - run: npm run release:prepare -- "$GITHUB_REF_NAME" --no-fixtures
      - name: Draft the release
        run: gh release create "$GITHUB_REF_NAME" dist/release/* --draft --verify-tag --notes-file dist/release-notes.md
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
