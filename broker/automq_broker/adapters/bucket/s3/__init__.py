"""Reads, writes, lists and deletes objects in a bucket on S3 or an S3-compatible store.

`bucket` implements `ports.Bucket` with the boto3 and obstore clients that `clients` builds for a `location`, whose
unset `options` are resolved once. `credentials` and `ca_reload` keep keys and CA certificates current, and
`credential_services` and `credential_process` limit the waits for keys. `responses` validates
responses, and `errors` and `region` translate failures. `multipart` splits large uploads.
`lifecycle` warns about harmful lifecycle rules, and `old_versions` keeps rewrites cheap on MinIO.
"""
