# Dependabot cannot read the lock files. workflows/dependencies.yml updates those.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/prepare]
    schedule:
      interval: monthly
