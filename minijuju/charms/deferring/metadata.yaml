name: deferring
summary: An ops charm that defers an event
description: Defers its start event until /run/go exists, then shows which hook delivered it.
