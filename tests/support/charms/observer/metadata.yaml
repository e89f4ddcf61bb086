name: observer
summary: An observability agent for tests
description: |
  A subordinate that stores its principal's cos-agent data, and can scrape the jobs listed there.
subordinate: true
requires:
  cos-agent:
    interface: cos_agent
    scope: container
