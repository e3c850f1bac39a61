# Each resource names its own region, so one provider serves all of them.
provider "aws" {
  region = "us-east-1"
}
