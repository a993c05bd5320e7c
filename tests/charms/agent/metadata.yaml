name: agent
summary: Reads the relation of a collector with the library of the Canonical Observability Stack.
description: Writes what it has understood to a file for each principal unit, in the directory $AGENT_OUTPUT.
subordinate: true
requires:
  cos-agent:
    interface: cos_agent
    scope: container
