"""The parent process of ``gossip run`` and of the images' ``init``: it starts an application and an agent.

The parent runs in every application container, so it is small and starts the application first. `command` and
`init` load only `spawn` before that. No module here imports `typing`, `enum`, `dataclasses`, `logging` or a
third-party package. `supervisor`, `init_supervisor` and `recipients` make the decisions and do no I/O.
`parent` passes events to a supervisor and performs its actions.
"""
