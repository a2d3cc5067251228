AWSTemplateFormatVersion: "2010-09-09"
Description: The buckets and the IAM roles of one AutoMQCluster on EKS. See docs/get-started/eks.md.

Parameters:
  EksCluster:
    Type: String
    Description: Name of the EKS cluster.
  BucketName:
    Type: String
    Description: Name of the new bucket; storage.s3.bucket in the AutoMQCluster.
    AllowedPattern: "[a-z0-9][a-z0-9-]{1,61}[a-z0-9]"
  RelayBucketName:
    Type: String
    Default: ""
    Description: Name of a new bucket without versioning for the relay; relay.s3.bucket in the AutoMQCluster. Empty means BucketName-relay.
    AllowedPattern: "([a-z0-9][a-z0-9-]{1,61}[a-z0-9])?"
  BackupBucketName:
    Type: String
    Default: ""
    Description: Name of a new bucket for backups; backup.target.s3.bucket in the AutoMQCluster. Empty means BucketName-backups.
    AllowedPattern: "([a-z0-9][a-z0-9-]{1,61}[a-z0-9])?"
  KmsKeyArn:
    Type: String
    Default: ""
    Description: A KMS key for the buckets (SSE-KMS). Empty means keys that S3 manages.
    AllowedPattern: "(arn:[a-z-]+:kms:.+:key/.+)?"
  BrokerNamespace:
    Type: String
    Default: kafka
  BrokerServiceAccount:
    Type: String
    Default: orders-broker
    Description: The name of the AutoMQCluster, followed by -broker.
  BackupServiceAccount:
    Type: String
    Default: orders-backup
    Description: The name of the AutoMQCluster, followed by -backup.
  RestoreServiceAccount:
    Type: String
    Default: orders-restore
    Description: The name of the AutoMQCluster, followed by -restore.
  OperatorNamespace:
    Type: String
    Default: automq-system
  OperatorServiceAccount:
    Type: String
    Default: automq-operator
    Description: Empty if the operator has its role already, as with a second AutoMQCluster.
  AutoModeClusterRole:
    Type: String
    Default: ""
    Description: On Auto Mode, the name of the EKS cluster's IAM role, which then may create tagged WAL volumes. Otherwise empty.

Conditions:
  IsAutoMode: !Not [!Equals [!Ref AutoModeClusterRole, ""]]
  HasKmsKey: !Not [!Equals [!Ref KmsKeyArn, ""]]
  HasRelayBucketName: !Not [!Equals [!Ref RelayBucketName, ""]]
  HasBackupBucketName: !Not [!Equals [!Ref BackupBucketName, ""]]
  HasOperator: !Not [!Equals [!Ref OperatorServiceAccount, ""]]

Resources:
  Bucket:
    Type: AWS::S3::Bucket
    # The bucket holds all records and metadata, so it outlives the stack.
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      BucketName: !Ref BucketName
      VersioningConfiguration: {Status: Enabled}
      # No rule may expire or archive current objects: the brokers delete what retention allows.
      LifecycleConfiguration:
        Rules:
          - Id: kafka
            Status: Enabled
            NoncurrentVersionExpiration: {NoncurrentDays: 7}
            ExpiredObjectDeleteMarker: true
            AbortIncompleteMultipartUpload: {DaysAfterInitiation: 2}
          # The metadata head changes every few seconds, and S3 throttles a key with millions of versions.
          - Id: kafka-head
            Status: Enabled
            Prefix: meta/head
            NoncurrentVersionExpiration: {NoncurrentDays: 1, NewerNoncurrentVersions: 100}
      BucketEncryption:
        ServerSideEncryptionConfiguration:
          - !If
            - HasKmsKey
            - ServerSideEncryptionByDefault: {SSEAlgorithm: "aws:kms", KMSMasterKeyID: !Ref KmsKeyArn}
              BucketKeyEnabled: true
            - ServerSideEncryptionByDefault: {SSEAlgorithm: AES256}
      PublicAccessBlockConfiguration:
        BlockPublicAcls: true
        BlockPublicPolicy: true
        IgnorePublicAcls: true
        RestrictPublicBuckets: true

  RequireTls:
    Type: AWS::S3::BucketPolicy
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      Bucket: !Ref Bucket
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Deny
            Principal: "*"
            Action: "s3:*"
            Resource: [!GetAtt Bucket.Arn, !Sub "${Bucket.Arn}/*"]
            Condition: {Bool: {"aws:SecureTransport": "false"}}

  # Relays delete their objects within seconds. A versioned bucket would keep them. An empty bucket costs nothing.
  RelayBucket:
    Type: AWS::S3::Bucket
    Properties:
      BucketName: !If [HasRelayBucketName, !Ref RelayBucketName, !Sub "${BucketName}-relay"]
      LifecycleConfiguration:
        Rules:
          - {Id: relay, Status: Enabled, ExpirationInDays: 1}
      BucketEncryption:
        ServerSideEncryptionConfiguration:
          - !If
            - HasKmsKey
            - ServerSideEncryptionByDefault: {SSEAlgorithm: "aws:kms", KMSMasterKeyID: !Ref KmsKeyArn}
              BucketKeyEnabled: true
            - ServerSideEncryptionByDefault: {SSEAlgorithm: AES256}
      PublicAccessBlockConfiguration:
        BlockPublicAcls: true
        BlockPublicPolicy: true
        IgnorePublicAcls: true
        RestrictPublicBuckets: true

  RelayRequireTls:
    Type: AWS::S3::BucketPolicy
    Properties:
      Bucket: !Ref RelayBucket
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Deny
            Principal: "*"
            Action: "s3:*"
            Resource: [!GetAtt RelayBucket.Arn, !Sub "${RelayBucket.Arn}/*"]
            Condition: {Bool: {"aws:SecureTransport": "false"}}

  BackupBucket:
    Type: AWS::S3::Bucket
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      BucketName: !If [HasBackupBucketName, !Ref BackupBucketName, !Sub "${BucketName}-backups"]
      VersioningConfiguration: {Status: Enabled}
      # No rule may expire or archive current objects: backups share them.
      LifecycleConfiguration:
        Rules:
          - Id: backups
            Status: Enabled
            NoncurrentVersionExpiration: {NoncurrentDays: 7}
            ExpiredObjectDeleteMarker: true
            AbortIncompleteMultipartUpload: {DaysAfterInitiation: 2}
      BucketEncryption:
        ServerSideEncryptionConfiguration:
          - !If
            - HasKmsKey
            - ServerSideEncryptionByDefault: {SSEAlgorithm: "aws:kms", KMSMasterKeyID: !Ref KmsKeyArn}
              BucketKeyEnabled: true
            - ServerSideEncryptionByDefault: {SSEAlgorithm: AES256}
      PublicAccessBlockConfiguration:
        BlockPublicAcls: true
        BlockPublicPolicy: true
        IgnorePublicAcls: true
        RestrictPublicBuckets: true

  BackupRequireTls:
    Type: AWS::S3::BucketPolicy
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      Bucket: !Ref BackupBucket
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Deny
            Principal: "*"
            Action: "s3:*"
            Resource: [!GetAtt BackupBucket.Arn, !Sub "${BackupBucket.Arn}/*"]
            Condition: {Bool: {"aws:SecureTransport": "false"}}

  BrokerPolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          # Brokers read versioning and lifecycle only to warn of rules that lose records or cost money.
          - Effect: Allow
            Action: ["s3:ListBucket", "s3:GetBucketVersioning", "s3:GetLifecycleConfiguration"]
            Resource: !GetAtt Bucket.Arn
          # Without s3:DeleteObjectVersion, a broker cannot destroy what versioning keeps.
          # A merge copies parts with s3:GetObject and s3:PutObject, and aborts its upload after a failure.
          - Effect: Allow
            Action: ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
            Resource: !Sub "${Bucket.Arn}/*"
          - Effect: Allow
            Action: ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"]
            Resource: [!GetAtt RelayBucket.Arn, !Sub "${RelayBucket.Arn}/*"]
          - !If
            - HasKmsKey
            - Effect: Allow
              Action: ["kms:GenerateDataKey", "kms:Decrypt"]
              Resource: !Ref KmsKeyArn
              Condition: {StringEquals: {"kms:ViaService": !Sub "s3.${AWS::Region}.amazonaws.com"}}
            - !Ref AWS::NoValue

  BrokerRole:
    Type: AWS::IAM::Role
    Properties:
      ManagedPolicyArns: [!Ref BrokerPolicy]
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: {Service: pods.eks.amazonaws.com}
            Action: ["sts:AssumeRole", "sts:TagSession"]
            Condition:
              StringEquals:
                aws:RequestTag/eks-cluster-name: !Ref EksCluster
                aws:RequestTag/kubernetes-namespace: !Ref BrokerNamespace
                aws:RequestTag/kubernetes-service-account: !Ref BrokerServiceAccount

  BrokerIdentity:
    Type: AWS::EKS::PodIdentityAssociation
    Properties:
      ClusterName: !Ref EksCluster
      Namespace: !Ref BrokerNamespace
      ServiceAccount: !Ref BrokerServiceAccount
      RoleArn: !GetAtt BrokerRole.Arn

  # A backup only reads the cluster's bucket.
  BackupPolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Action: ["s3:ListBucket"]
            Resource: [!GetAtt Bucket.Arn, !GetAtt BackupBucket.Arn]
          - Effect: Allow
            Action: ["s3:GetObject"]
            Resource: !Sub "${Bucket.Arn}/*"
          # If the bucket gets Object Lock, each backup extends the retention of the objects that it shares.
          - Effect: Allow
            Action:
              ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:GetObjectRetention", "s3:PutObjectRetention"]
            Resource: !Sub "${BackupBucket.Arn}/*"
          - !If
            - HasKmsKey
            - Effect: Allow
              Action: ["kms:GenerateDataKey", "kms:Decrypt"]
              Resource: !Ref KmsKeyArn
              Condition: {StringEquals: {"kms:ViaService": !Sub "s3.${AWS::Region}.amazonaws.com"}}
            - !Ref AWS::NoValue

  BackupRole:
    Type: AWS::IAM::Role
    Properties:
      ManagedPolicyArns: [!Ref BackupPolicy]
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: {Service: pods.eks.amazonaws.com}
            Action: ["sts:AssumeRole", "sts:TagSession"]
            Condition:
              StringEquals:
                aws:RequestTag/eks-cluster-name: !Ref EksCluster
                aws:RequestTag/kubernetes-namespace: !Ref BrokerNamespace
                aws:RequestTag/kubernetes-service-account: !Ref BackupServiceAccount

  BackupIdentity:
    Type: AWS::EKS::PodIdentityAssociation
    Properties:
      ClusterName: !Ref EksCluster
      Namespace: !Ref BrokerNamespace
      ServiceAccount: !Ref BackupServiceAccount
      RoleArn: !GetAtt BackupRole.Arn

  # A restore only reads the backups.
  RestorePolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Action: ["s3:ListBucket"]
            Resource: [!GetAtt Bucket.Arn, !GetAtt BackupBucket.Arn]
          - Effect: Allow
            Action: ["s3:GetObject"]
            Resource: !Sub "${BackupBucket.Arn}/*"
          - Effect: Allow
            Action: ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
            Resource: !Sub "${Bucket.Arn}/*"
          - !If
            - HasKmsKey
            - Effect: Allow
              Action: ["kms:GenerateDataKey", "kms:Decrypt"]
              Resource: !Ref KmsKeyArn
              Condition: {StringEquals: {"kms:ViaService": !Sub "s3.${AWS::Region}.amazonaws.com"}}
            - !Ref AWS::NoValue

  RestoreRole:
    Type: AWS::IAM::Role
    Properties:
      ManagedPolicyArns: [!Ref RestorePolicy]
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: {Service: pods.eks.amazonaws.com}
            Action: ["sts:AssumeRole", "sts:TagSession"]
            Condition:
              StringEquals:
                aws:RequestTag/eks-cluster-name: !Ref EksCluster
                aws:RequestTag/kubernetes-namespace: !Ref BrokerNamespace
                aws:RequestTag/kubernetes-service-account: !Ref RestoreServiceAccount

  RestoreIdentity:
    Type: AWS::EKS::PodIdentityAssociation
    Properties:
      ClusterName: !Ref EksCluster
      Namespace: !Ref BrokerNamespace
      ServiceAccount: !Ref RestoreServiceAccount
      RoleArn: !GetAtt RestoreRole.Arn

  OperatorPolicy:
    Type: AWS::IAM::ManagedPolicy
    Condition: HasOperator
    Properties:
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          # EC2 does not let these two actions be limited to resources.
          - Effect: Allow
            Action: ["ec2:DescribeInstances", "ec2:DescribeVolumes"]
            Resource: "*"
            Condition: {StringEquals: {"aws:RequestedRegion": !Ref AWS::Region}}
          # Required for a failover, because a dead instance can keep its volume. EC2 authorizes the volume and the
          # instance separately, and only the volume has the tag, so each needs its own statement.
          - Effect: Allow
            Action: ["ec2:DetachVolume"]
            Resource: !Sub "arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:volume/*"
            Condition: {StringEquals: {"aws:ResourceTag/automq.io/wal": "true"}}
          - Effect: Allow
            Action: ["ec2:DetachVolume"]
            Resource: !Sub "arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*"

  OperatorRole:
    Type: AWS::IAM::Role
    Condition: HasOperator
    Properties:
      ManagedPolicyArns: [!Ref OperatorPolicy]
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: {Service: pods.eks.amazonaws.com}
            Action: ["sts:AssumeRole", "sts:TagSession"]
            Condition:
              StringEquals:
                aws:RequestTag/eks-cluster-name: !Ref EksCluster
                aws:RequestTag/kubernetes-namespace: !Ref OperatorNamespace
                aws:RequestTag/kubernetes-service-account: !Ref OperatorServiceAccount

  OperatorIdentity:
    Type: AWS::EKS::PodIdentityAssociation
    Condition: HasOperator
    Properties:
      ClusterName: !Ref EksCluster
      Namespace: !Ref OperatorNamespace
      ServiceAccount: !Ref OperatorServiceAccount
      RoleArn: !GetAtt OperatorRole.Arn

  # AWS's managed policy for Auto Mode refuses to create a volume that has any tag other than its own.
  AutoModeVolumePolicy:
    Type: AWS::IAM::ManagedPolicy
    Condition: IsAutoMode
    Properties:
      Roles: [!Ref AutoModeClusterRole]
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Action: ["ec2:CreateVolume"]
            Resource: !Sub "arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:volume/*"
            Condition:
              StringEquals:
                aws:RequestTag/eks:eks-cluster-name: !Ref EksCluster
                aws:RequestTag/automq.io/wal: "true"

Outputs:
  BrokerPolicyArn:
    Value: !Ref BrokerPolicy
  BackupPolicyArn:
    Value: !Ref BackupPolicy
  RestorePolicyArn:
    Value: !Ref RestorePolicy
  OperatorPolicyArn:
    Condition: HasOperator
    Value: !Ref OperatorPolicy
