variables {
  regions       = ["eu", "us"]
  aws_locations = { eu = "eu-central-1" }
}

run "secrets_stay_in_their_regions" {
  variables {
    archives = {
      eu = { url = "s3://example-eu/fleet", secret_file = "eu.secret", create = true }
      us = { url = "s3://example-us", secret_file = "us.secret", endpoint = "https://s3.example", credentials_file = "us.credentials" }
    }
  }

  assert {
    condition     = output.files == { "archives/eu/secret" = "eu.secret", "archives/us/secret" = "us.secret", "archives/us/credentials" = "us.credentials" }
    error_message = "All files must be shipped."
  }

  assert {
    condition     = output.file_regions == { "archives/eu" = ["eu"], "archives/us" = ["us"] }
    error_message = "No region may get the files of another."
  }

  assert {
    condition     = output.settings.eu == tomap({ url = "s3://example-eu/fleet", region = "eu-central-1", secret_file = "files/archives/eu/secret" })
    error_message = "Settings must name the bucket's region, and the files on the node."
  }

  assert {
    condition     = output.buckets == { eu = { bucket = "example-eu" } }
    error_message = "Buckets must be created only on request."
  }
}

run "unknown_region_is_rejected" {
  command = plan

  variables {
    archives = { asia = { url = "s3://example", secret_file = "a" } }
  }

  expect_failures = [var.archives]
}

run "bucket_outside_aws_is_not_created" {
  command = plan

  variables {
    archives = { us = { url = "s3://example", secret_file = "a", create = true } }
  }

  expect_failures = [var.archives]
}

run "shared_bucket_is_rejected" {
  command = plan

  variables {
    archives = { for name in ["eu", "us"] : name => { url = "s3://example/${name}", secret_file = name } }
  }

  expect_failures = [var.archives]
}

run "forgotten_region_is_a_warning" {
  command = plan

  variables {
    archives = { eu = { url = "/mnt/archive", secret_file = "a" } }
  }

  expect_failures = [check.all_regions_have_archives]
}
