# Publishes the tag vVERSION: the image and the chart in the registry of the repository's owner, and all files
# as a release.
name: Release
on:
  push: { tags: ['v*'] }
permissions: { contents: read }
jobs:
  test:
    uses: ./.github/workflows/ci.yml
  full:
    uses: ./.github/workflows/full.yml
  publish:
    needs: [test, full]
    runs-on: ubuntu-24.04
    permissions: { contents: write, packages: write }
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: actions/setup-node@v5
        with: { node-version: 26, package-manager-cache: false }
      - run: npm audit --audit-level=high
      - uses: azure/setup-helm@v4
      - run: sudo apt-get update && sudo apt-get install -y debian-archive-keyring rpm skopeo
      - run: packaging/release-notes.sh "$GITHUB_REF_NAME" >"$RUNNER_TEMP/notes.md"
      - run: npm run release -- --registry "ghcr.io/$GITHUB_REPOSITORY_OWNER"
        env:
          DEB_HOMEPAGE: ${{ github.server_url }}/${{ github.repository }}
          DEB_MAINTAINER: ${{ vars.MAINTAINER }}
          IMAGE_SOURCE: ${{ github.server_url }}/${{ github.repository }}
      - name: Publish the image, the chart and the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          packaging/release-push.sh
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" release/*
