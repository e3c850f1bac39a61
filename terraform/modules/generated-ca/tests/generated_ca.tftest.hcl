run "authority" {
  variables {
    mesh = "example"
  }

  assert {
    condition     = issensitive(output.key)
    error_message = "The key must be sensitive."
  }
}

run "node_accepts_its_certificates" {
  module {
    source = "../../testing/check-node"
  }

  variables {
    authority = run.authority
  }
}
