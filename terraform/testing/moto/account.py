"""Creates in moto what an account has before a fleet, and prints the ids: a zone, an instance profile and a VPC."""

import json
import os

import boto3


def main() -> None:
    # Without this variable, boto3 would talk to AWS.
    endpoint = os.environ["AWS_ENDPOINT_URL"]
    zone = boto3.client("route53", endpoint_url=endpoint).create_hosted_zone(Name="example.test", CallerReference="1")
    boto3.client("iam", endpoint_url=endpoint).create_instance_profile(InstanceProfileName="edge")

    ec2 = boto3.client("ec2", endpoint_url=endpoint, region_name="eu-west-1")
    vpc_id = ec2.create_vpc(CidrBlock="172.30.0.0/16")["Vpc"]["VpcId"]
    subnets = [
        ec2.create_subnet(VpcId=vpc_id, CidrBlock=f"172.30.{index}.0/24", AvailabilityZone=f"eu-west-1{letter}")
        for index, letter in enumerate("bc")
    ]
    vpc = {"id": vpc_id, "subnet_ids": [subnet["Subnet"]["SubnetId"] for subnet in subnets]}
    print(json.dumps({"zone_id": zone["HostedZone"]["Id"].split("/")[-1], "vpc": vpc}))


if __name__ == "__main__":
    main()
