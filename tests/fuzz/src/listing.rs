//! The pages of another store's listings, as `hay migrate` reads them.

use hay_s3::address::ESCAPED;
use hay_s3::time::iso8601;
use hay_s3::xml::XmlWriter;
use percent_encoding::utf8_percent_encode;

use crate::listing_page::{Item, Page};

pub fn seeds() -> Vec<Vec<u8>> {
    let pages = [
        "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>\
         <Contents><Key>a &amp; b</Key><LastModified>2013-05-24T00:00:00.000Z</LastModified><Size>1</Size>\
         <ETag>&quot;00&quot;</ETag></Contents></ListBucketResult>",
        "<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
         <NextKeyMarker>a%2B</NextKeyMarker><NextVersionIdMarker>2</NextVersionIdMarker>\
         <Version><Key>a+%C3%A9</Key><VersionId>1</VersionId><IsLatest>true</IsLatest>\
         <LastModified>2013-05-24T00:00:00Z</LastModified><Size>1</Size><ETag>00</ETag></Version>\
         <DeleteMarker><Key>a%2B</Key><LastModified>2013-05-24T00:00:00Z</LastModified></DeleteMarker>\
         </ListVersionsResult>",
    ];
    pages.map(Vec::from).into()
}

pub fn check(input: &[u8]) -> bool {
    let Ok(page) = Page::of_objects(input).or_else(|_| Page::of_versions(input)) else { return false };
    let again = Page::of_versions(last_page(&page.items).as_bytes()).unwrap();
    assert_eq!(again.next, None);
    let identity = |item: Item| (item.key, item.version.fingerprint());
    assert!(again.items.into_iter().map(identity).eq(page.items.into_iter().map(identity)));
    true
}

/// Lists the items with encoded keys, and without their ids.
fn last_page(items: &[Item]) -> String {
    XmlWriter::document("ListVersionsResult", |page| {
        page.field("EncodingType", "url");
        for Item { key, version, .. } in items {
            page.element(if version.is_delete_marker() { "DeleteMarker" } else { "Version" }, |entry| {
                entry.field("Key", utf8_percent_encode(key, ESCAPED));
                entry.field("LastModified", iso8601(version.modified_ms));
                entry.field("Size", version.size);
            });
        }
    })
}
