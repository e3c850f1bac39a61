"""A verifier that was written from docs/reference/evidence-format.md alone, and shares no code with the node."""
