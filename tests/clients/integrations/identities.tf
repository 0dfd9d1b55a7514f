# What test_terraform.py applies, in two stages. Endpoint, keys and region come from the environment.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "stage" {}

provider "aws" {
  max_retries = 1
  default_tags {
    tags = { (var.stage) = "yes", stage = var.stage }
  }
}

data "aws_iam_policy_document" "write" {
  statement {
    actions   = ["s3:PutObject"]
    resources = ["arn:aws:s3:::terraformed/${var.stage}"]
  }
}

data "aws_iam_policy" "read" {
  name = "AmazonS3ReadOnlyAccess"
}

resource "aws_iam_user" "app" {
  name          = "tf-app"
  path          = "/terraform/${var.stage}/"
  force_destroy = true
}

resource "aws_iam_access_key" "app" {
  user = aws_iam_user.app.name
}

resource "aws_iam_group" "writers" {
  name = "tf-writers"
  path = "/terraform/${var.stage}/"
}

resource "aws_iam_user_group_membership" "app" {
  user   = aws_iam_user.app.name
  groups = [aws_iam_group.writers.name]
}

resource "aws_iam_policy" "write" {
  name        = "tf-write"
  path        = "/terraform/"
  description = "Writes one object"
  policy      = data.aws_iam_policy_document.write.json
}

resource "aws_iam_policy_attachment" "write" {
  name       = "write"
  policy_arn = aws_iam_policy.write.arn
  groups     = [aws_iam_group.writers.name]
  roles      = [aws_iam_role.ci.name]
}

resource "aws_iam_user_policy_attachment" "read" {
  user       = aws_iam_user.app.name
  policy_arn = data.aws_iam_policy.read.arn
}

resource "aws_iam_role" "ci" {
  name        = "tf-ci"
  path        = "/terraform/"
  description = "The ${var.stage} stage"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Sid = var.stage, Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = "000000000000" } }]
  })
}

resource "aws_iam_role_policy" "own" {
  role   = aws_iam_role.ci.name
  policy = data.aws_iam_policy_document.write.json
}

resource "aws_iam_openid_connect_provider" "ci" {
  url             = "https://id.example.com/terraform"
  client_id_list  = ["s3", var.stage]
  thumbprint_list = [sha1(var.stage)]
}

output "key" {
  value     = [aws_iam_access_key.app.id, aws_iam_access_key.app.secret]
  sensitive = true
}
