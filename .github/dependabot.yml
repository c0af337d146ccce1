# Dependabot cannot read the lock files. workflows/dependencies.yml updates those.
version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
