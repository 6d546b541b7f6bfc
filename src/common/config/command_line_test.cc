#include "common/config/command_line.h"

#include <gtest/gtest.h>

#include <cstdlib>

#include "common/config/server_commands.h"
#include "common/config/text.h"

namespace curvefs::config {
namespace {

using Words = std::vector<std::string>;

class CommandLineTest : public testing::Test {
 protected:
  CommandLineTest() {
    Command& copy = root_.AddCommand("copy", "Copy files");
    copy.AddPositional("PATH", &paths_, "Files.").Required().Values(1, 2);
    copy.AddFlag("-q,--quiet", &quiet_, "Print nothing.");
    copy.AddFlag("--loud", &loud_, "Print more.").Excludes("--quiet");
    copy.AddOption("-o", "LIST", &lists_, "Options.").Repeated();
    copy.AddOption("--mode", "MODE", &mode_, "Mode.")
        .OneOf({"fast", "safe"})
        .OrEnvironment("CURVEFS_TEST_MODE");
    copy.AddOption("--threads", "N", &threads_, "Threads.").InRange(1, 8);
  }
  std::string ErrorOf(Words words) { return ParseCommandLine(root_, std::move(words)).error.message(); }

  Command root_{"", "Test"};
  Words paths_, lists_;
  bool quiet_ = false, loud_ = false;
  std::string mode_;
  uint32_t threads_ = 2;
};

TEST_F(CommandLineTest, StoresValues) {
  EXPECT_EQ(ErrorOf({"copy", "-o", "a,b", "-", "-o", "c", "to", "-q", "--threads=4"}), "");
  EXPECT_EQ(paths_, (Words{"-", "to"}));
  EXPECT_EQ(lists_, (Words{"a,b", "c"}));
  EXPECT_TRUE(quiet_);
  EXPECT_FALSE(loud_);
  EXPECT_EQ(threads_, 4u);
}

TEST_F(CommandLineTest, FlagOverridesEnvironment) {
  ::setenv("CURVEFS_TEST_MODE", "safe", 1);
  EXPECT_EQ(ErrorOf({"copy", "a"}), "");
  EXPECT_EQ(mode_, "safe");
  EXPECT_EQ(ErrorOf({"copy", "a", "--mode", "fast"}), "");
  EXPECT_EQ(mode_, "fast");
  ::unsetenv("CURVEFS_TEST_MODE");
}

TEST_F(CommandLineTest, ExplainsUsageErrors) {
  EXPECT_EQ(ErrorOf({"copy"}), "PATH is required");
  EXPECT_EQ(ErrorOf({"copy", "a", "b", "c"}), "unexpected argument 'c'");
  EXPECT_EQ(ErrorOf({"copy", "a", "--threads", "9"}), "--threads: 9 is more than the maximum of 8");
  EXPECT_EQ(ErrorOf({"copy", "a", "--loud", "-q"}), "--loud cannot be used with --quiet");
  EXPECT_EQ(ErrorOf({"copy", "a", "--mode", "fats"}),
            "--mode: 'fats' is not fast or safe; did you mean 'fast'?");
  EXPECT_EQ(ErrorOf({"copy", "--thread=2"}), "unknown option '--thread'; did you mean '--threads'?");
  EXPECT_EQ(ErrorOf({"frobnicate"}), "unknown command 'frobnicate'");
  EXPECT_NE(ErrorOf({"copy", "a", "--threads"}), "");
}

TEST(CommandLine, ParsesOptionsWithSeveralValues) {
  Command command("metaserver", kMetaserverSummary);
  MetaserverArguments arguments;
  DeclareMetaserverCommand(command, &arguments);
  const Status error =
      ParseCommandLine(command, {"--restore-copyset", "/d", "7", "--read-lease", "false"}).error;
  ASSERT_TRUE(error.ok()) << error.ToString();
  EXPECT_EQ(arguments.restore, (Words{"/d", "7"}));
  EXPECT_EQ(arguments.flags, (OptionValues{{"read-lease", "false"}}));
  EXPECT_FALSE(ParseCommandLine(command, {"--dump-state", "/d"}).error.ok());
  EXPECT_EQ(ParseCommandLine(command, {"--json"}).error.message(), "--json requires --recover-copyset");
}

TEST(WrapText, BreaksAtSpacesAndIndents) {
  const std::string word(60, 'x');
  EXPECT_EQ(WrapText(word + " " + word + " y\n\nz", "> ", 2), "> " + word + "\n  " + word + " y\n\n  z\n");
}

}  // namespace
}  // namespace curvefs::config
