#include "store/cloud/credentials.h"

#include <gtest/gtest.h>

#include <map>

#include "test/support/sim_disk.h"

namespace curvefs::store::cloud {
namespace {

constexpr const char* kFile =
    "# keys\n[default]\naws_access_key_id = AKDEFAULT\naws_secret_access_key=a/b+c=\n"
    "[ work ]\r\naws_access_key_id=AKWORK\r\naws_secret_access_key =  two  \r\naws_session_token = t=\r\n"
    "[half]\naws_access_key_id = X\n";

class CredentialsTest : public testing::Test {
 protected:
  Result<Credentials> Find() {
    return FindCredentials(
        [&](const char* name) {
          auto found = environment_.find(name);
          return found == environment_.end() ? nullptr : found->second.c_str();
        },
        disk_);
  }
  test::SimDisk disk_;
  std::map<std::string, std::string> environment_;
};

TEST_F(CredentialsTest, UsesEnvironment) {
  environment_ = {{"AWS_ACCESS_KEY_ID", "A"}, {"AWS_SECRET_ACCESS_KEY", "S"}, {"AWS_SESSION_TOKEN", "T"}};
  EXPECT_EQ(*Find(), (Credentials{"A", "S", "T"}));
  environment_.erase("AWS_SECRET_ACCESS_KEY");
  EXPECT_EQ(Find().error().code(), Code::kInvalid);
}

TEST_F(CredentialsTest, UsesFileWhenEnvironmentHasNoKeys) {
  ASSERT_TRUE(disk_.MakeDir("/home").ok() && disk_.MakeDir("/home/.aws").ok());
  disk_.SetContent("/home/.aws/credentials", kFile);
  environment_ = {{"HOME", "/home"}};
  EXPECT_EQ(*Find(), (Credentials{"AKDEFAULT", "a/b+c=", ""}));
  environment_["AWS_PROFILE"] = "work";
  EXPECT_EQ(*Find(), (Credentials{"AKWORK", "two", "t="}));
  environment_["AWS_PROFILE"] = "missing";
  EXPECT_NE(Find().error().message().find("'missing'"), std::string::npos);
  environment_["AWS_PROFILE"] = "half";
  EXPECT_NE(Find().error().message().find("lacks aws_secret_access_key"), std::string::npos);
  disk_.SetContent("/home/other", "[half]\naws_access_key_id=1\naws_secret_access_key=2");
  environment_["AWS_SHARED_CREDENTIALS_FILE"] = "/home/other";
  EXPECT_EQ(*Find(), (Credentials{"1", "2", ""}));
}

TEST_F(CredentialsTest, TildeInFileNameIsTheHomeDirectory) {
  ASSERT_TRUE(disk_.MakeDir("/home").ok());
  disk_.SetContent("/home/keys", kFile);
  environment_ = {{"HOME", "/home"}, {"AWS_SHARED_CREDENTIALS_FILE", "~/keys"}};
  EXPECT_EQ(Find().value_or(Credentials()).access_key, "AKDEFAULT");
}

TEST_F(CredentialsTest, ErrorNamesSearchedLocations) {
  environment_ = {{"HOME", "/home"}};
  auto none = Find();
  ASSERT_FALSE(none);
  EXPECT_EQ(none.error().code(), Code::kNotFound);
  EXPECT_NE(none.error().message().find("/home/.aws/credentials"), std::string::npos);
  EXPECT_NE(none.error().message().find("AWS_ACCESS_KEY_ID"), std::string::npos);
  environment_.clear();
  EXPECT_NE(Find().error().message().find("AWS_ACCESS_KEY_ID"), std::string::npos);
}

TEST_F(CredentialsTest, RunsTheProcessOfAProfile) {
  environment_ = {{"AWS_CONFIG_FILE", "/config"}, {"AWS_PROFILE", "tool"}};
  const auto run = [&](const std::string& command) {
    disk_.SetContent("/config", "[profile tool]\ncredential_process = " + command + "\n");
    return Find();
  };
  EXPECT_EQ(run(R"(echo '{"Version": 1, "AccessKeyId": "A", "SecretAccessKey": "S", "SessionToken": "T",)"
                R"( "Expiration": "1970-01-01T01:00:10+01:00"}')"),
            (Credentials{"A", "S", "T", Timestamp::From(10, 0)}));
  EXPECT_TRUE(run("exit 3").error().message().ends_with("exited with status 3"));
  EXPECT_EQ(run("yes").error().code(), Code::kUnavailable);
  for (const std::string output : {R"({"AccessKeyId": 1, "SecretAccessKey": "hidden"})", "hidden",
                                   R"({"Version": 2, "AccessKeyId": "A", "SecretAccessKey": "hidden"})"}) {
    const Status error = run("echo '" + output + "'").error();
    EXPECT_EQ(error.code(), Code::kInvalid);
    EXPECT_FALSE(error.message().contains("hidden"));
  }
}

TEST_F(CredentialsTest, MisconfiguredSourceIsAnErrorInsteadOfAMiss) {
  disk_.SetContent("/config",
                   "[profile a]\nrole_arn=x\nsource_profile=b\n[profile b]\nrole_arn=y\nsource_profile=a\n"
                   "[profile sso]\nsso_session=work\n[profile orphan]\nrole_arn=x\n");
  const std::vector<std::pair<std::map<std::string, std::string>, std::string>> cases = {
      {{{"AWS_PROFILE", "a"}}, "cycle"},
      {{{"AWS_PROFILE", "sso"}}, "export-credentials"},
      {{{"AWS_PROFILE", "orphan"}}, "source_profile"},
      {{{"AWS_WEB_IDENTITY_TOKEN_FILE", "/token"}}, "AWS_ROLE_ARN"},
      {{{"AWS_WEB_IDENTITY_TOKEN_FILE", "/token"}, {"AWS_ROLE_ARN", "x"}}, "/token"},
      {{{"AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1.example/keys"}}, "HTTPS"},
      {{{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "@host.example/keys"}}, "HTTPS"}};
  for (const auto& [variables, expected] : cases) {
    environment_ = variables;
    environment_["AWS_CONFIG_FILE"] = "/config";
    const Status error = Find().error();
    EXPECT_NE(error.code(), Code::kNotFound) << error.message();
    EXPECT_TRUE(error.message().contains(expected)) << error.message();
  }
}

TEST_F(CredentialsTest, ProfileOmitsNestedSettings) {
  EXPECT_EQ(ParseProfile("[default]\ns3 =\n  region = inner\n  a = b\nregion = outer\n", "default"),
            (Profile{{"region", "outer"}}));
}

TEST_F(CredentialsTest, RejectsKeysWithWhitespace) {
  for (const char* secret : {"a b", "a\rb", "a\tb"}) {
    auto keys = ParseCredentials(
        std::string("[default]\naws_access_key_id=a\naws_secret_access_key=") + secret + "\n", "default");
    ASSERT_FALSE(keys) << secret;
    EXPECT_EQ(keys.error().code(), Code::kInvalid);
    EXPECT_EQ(keys.error().message().find(secret), std::string::npos) << "the error must not reveal the key";
  }
}

}  // namespace
}  // namespace curvefs::store::cloud
