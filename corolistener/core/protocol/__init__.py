"""The interfaces of the core: events (input), actions (output), messages between cores, and log codes.

| word | means |
|---|---|
| event, fact, action | what happened outside the core; what membership has concluded; what the core wants done |
| request | what an operator has asked for |
| lane | the actions of one effect that run in order, such as those of one VM |
| ticket, outcome | the number of an action; how it ended |
| note | a log entry: a code, a severity and fields |
"""
