"""A verifier that was written from docs/spec/evidence-format.md alone, and shares no code with the node."""
