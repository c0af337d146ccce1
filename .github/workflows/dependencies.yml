name: Dependencies

on:
  schedule:
    - cron: "43 3 * * 1"
  workflow_dispatch:

permissions:
  contents: write
  pull-requests: write

jobs:
  lock:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - name: Put micromamba on the PATH
        run: echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"

      - run: make lock

      - name: Propose the new lock files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          if git diff --quiet; then exit 0; fi
          git switch -c update-lock-files
          git -c user.name='github-actions[bot]' -c user.email='github-actions[bot]@users.noreply.github.com' \
            commit -am 'Update the lock files'
          gh auth setup-git
          git push --force origin update-lock-files
          if [ -z "$(gh pr list --head update-lock-files)" ]; then
            gh pr create --head update-lock-files --title 'Update the lock files' \
              --body "A workflow's own pull request starts no tests. Close and reopen it to run them."
          fi
